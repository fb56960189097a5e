import { vaultWrappings } from "../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import { AwsError } from "../../local/aws/context.ts";
import { type AroundCall, directly } from "../helpers/crash.ts";
import { rotatedSecretId } from "../helpers/rotated-things.ts";
import { Rotating } from "../helpers/rotating.ts";

export const GROUP = "proxies";
const PATH = "/proxies/vault";

interface WrappedOptions {
  readonly around?: AroundCall;
  readonly invoke?: AroundCall;
  /** Of the rotation. */
  readonly settings?: object;
  /** Of the machines. @default 2 */
  readonly count?: number;
  /** Whether the secret holds one at first. @default true */
  readonly holds?: boolean;
}

/** Machines that get the secret id of their AppRole role in wrappings, and log in with it each second. */
export class WrappedRotating extends Rotating<ReturnType<typeof rotatedSecretId>> {
  readonly first = this.held() ?? "";
  /** Machines that do not fetch what is there for them. */
  readonly idle = new Set<string>();
  /** Machines whose parameters can't be written. */
  readonly refused = new Set<string>();
  /** When parameters were written. */
  readonly writes: Date[] = [];
  readonly #secretIds = new Map<string, string>();
  /** What each machine has opened last, and needs not open again. */
  readonly #opened = new Map<string, string>();

  constructor({ settings, count = 2, holds, ...calls }: WrappedOptions = {}) {
    const all = {
      verifySeconds: 600,
      reload: { groups: [GROUP], units: ["proxy"] },
      wrapped: { groups: [GROUP], path: PATH, ttlSeconds: 600 },
      ...settings,
    };
    const make = (clock: Rotating["clock"], around: AroundCall) => {
      const thing = rotatedSecretId(clock, around, all, holds);
      return { ...thing, wrappings: vaultWrappings(thing.session) };
    };
    super(make, { ...calls, requests: directly });
    // Machines use it, and nobody reads the secret.
    this.stop();
    const { aws } = this;
    aws.runCommand.execute = ({ instanceId }) => this.#reload(instanceId);
    const machines = Array.from({ length: count }, (_, n) => `i-0000000000000${1_000 + n}`);
    aws.autoScaling.createGroup({ name: GROUP, instances: machines.map((id) => ({ id })) });
    for (const id of machines) aws.managedNodes.startAgent(id);
    this.every(1, () => this.#logIn());
    this.#watchParameters();
  }

  /** Lets each machine have the first one, and begins. */
  override async start(): Promise<void> {
    await this.boot();
    await super.start();
  }

  /** Lets time pass until the machines there are have what they need. */
  async boot(): Promise<void> {
    await this.clock.until(async () => this.machines().every((id) => this.#secretIds.has(id)), 900);
  }

  machines(): string[] {
    const { members = [] } = this.aws.autoScaling.findGroup(GROUP) ?? {};
    return [...members.values()].map(({ instanceId }) => instanceId);
  }

  /** What each machine logs in with. */
  inUse(): Readonly<Record<string, string | undefined>> {
    return Object.fromEntries(this.machines().map((id) => [id, this.#secretIds.get(id)]));
  }

  /** The text of a machine's parameter. */
  parameter(id: string): string | undefined {
    return this.aws.parameters.find(`${PATH}/${id}`)?.value;
  }

  /** Opens what waits for a machine, as anybody can who gets hold of it. @returns the secret id. */
  open(id: string): string | undefined {
    const { wrappedSecretId = "" } = JSON.parse(this.parameter(id) ?? "{}");
    const content = this.thing.vault.wrappings.take(wrappedSecretId)?.content;
    return (content as { data: { secret_id: string } } | undefined)?.data.secret_id;
  }

  #watchParameters(): void {
    const { parameters } = this.aws;
    const put = parameters.put.bind(parameters);
    parameters.put = (input) => {
      this.writes.push(this.clock.now());
      if (![...this.refused].some((id) => input.name.endsWith(id))) return put(input);
      throw new AwsError("AccessDeniedException", "not authorized to perform: ssm:PutParameter");
    };
  }

  #reload(id: string) {
    const isWell = this.idle.has(id) || this.#fetch(id);
    return isWell
      ? { exitStatus: 0, output: "== proxy is active" }
      : { exitStatus: 1, output: "== proxy is failed" };
  }

  /** As docs/tasks/rotate.md has a machine do it. @returns whether it has what is in its parameter. */
  #fetch(id: string): boolean {
    const text = this.parameter(id) ?? "";
    if (text !== "" && this.#opened.get(id) === text) return true;
    const secretId = this.open(id);
    if (secretId === undefined) return false;
    this.#opened.set(id, text);
    this.#secretIds.set(id, secretId);
    return true;
  }

  /** One that has none tries to get one; the others use theirs. */
  #logIn(): void {
    for (const id of this.machines()) {
      if (!this.#secretIds.has(id) && !this.idle.has(id)) this.#fetch(id);
      const secretId = this.#secretIds.get(id);
      const problem = secretId && this.thing.problem(secretId);
      if (problem) this.problems.push(`${this.clock.now().toISOString()} ${id}: ${problem}`);
    }
  }
}
