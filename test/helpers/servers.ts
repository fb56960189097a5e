import { nodeKey } from "../../core/clients/aws/records.ts";
import type { Mode } from "../../core/cluster/ports/index.ts";
import { type RunDetail, RunEvent } from "../../core/contracts/events/outcomes.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { RUNBOOK_SOURCE } from "../../core/contracts/names.ts";
import { compiled } from "../../core/contracts/stored/codec.ts";
import { NodeItem } from "../../core/contracts/stored/node-item.ts";
import { CONTROL_ITEM, JournalItem } from "../../core/contracts/stored/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ServerCluster, type ServerClusterOptions } from "../../local/servers/cluster.ts";
import { LOCAL_BUS } from "../../local/stack/stack.ts";
import { type AroundCall, Crash, Crashes, onlySend, wrap } from "./crash.ts";
import { linesIn } from "./model-ports.ts";

/** Servers in virtual time, whose functions can die after any change that they make. */
export class Servers extends ServerCluster {
  readonly clock: VirtualClock;
  readonly crashes: Crashes;
  /** How runs have ended. */
  readonly runs: RunDetail[] = [];

  constructor(options: ServerClusterOptions = {}, crashes = new Crashes()) {
    const clock = new VirtualClock();
    const around: AroundCall = (carryOut, [request] = [], name = "") =>
      /^(Describe|Get|List|Query)/.test(name) || Object(request).method === "GET"
        ? carryOut()
        : crashes.around(carryOut, [request], name);
    super(clock, {
      ...options,
      invoke: crashes.invoke,
      onError(error) {
        if (!(error instanceof Crash)) throw error;
      },
      surround: (models) => ({
        ...(options.surround?.(models) ?? models),
        openClient: (Client) => onlySend(Object(models.openClient(Client)), around),
        openTable: () => onlySend(models.openTable(), around),
        transportTo: (server, address) => wrap(models.transportTo(server, address), around),
      }),
    });
    this.clock = clock;
    this.crashes = crashes;
    this.aws.eventBridge.onEvent((event) => {
      const detail = RunEvent.safeParse(event).data?.detail;
      if (detail && detail.outcome !== "started") this.runs.push(detail);
    });
  }

  /** A cluster whose first servers are in service. */
  static async started(options?: ServerClusterOptions, crashes?: Crashes): Promise<Servers> {
    const world = new Servers(options, crashes);
    await world.settle();
    return world;
  }

  /** Lets time pass until the cluster is complete and Drover has nothing left to do. */
  async settle(): Promise<void> {
    for (let minutes = 0; minutes < 90; minutes++) {
      await this.clock.advance(60);
      if (this.isSettled) return;
    }
    throw new Error(`the servers have not settled:\n${this.history().join("\n")}`);
  }

  get isSettled(): boolean {
    const isOver = ({ id }: { id: string }) => this.record(id)?.tick === undefined;
    return this.isComplete && this.aws.ec2.list().every(isOver);
  }

  /** The server that leads Nomad. At first it leads Consul and Vault, too. */
  get leader(): string {
    return this.servers.rafts.nomad.leader ?? "";
  }

  record(id: string) {
    const item = this.table.get(nodeKey(NodeId.parse(id)));
    return item && compiled(NodeItem).parse(item);
  }

  get journal(): JournalItem[] {
    const lines = linesIn(this.table.items(), JournalItem);
    return lines.sort((a, b) => a.at.getTime() - b.at.getTime());
  }

  /** The journal's texts about one server, or about all with their ids. */
  history(id?: string): string[] {
    const lines = this.journal.filter(({ nodeId }) => !id || nodeId === id);
    return lines.map(({ nodeId, text }) => (id ? text : `${nodeId}: ${text}`));
  }

  turn(mode: Mode): void {
    this.table.put({ ...CONTROL_ITEM, mode });
  }

  /** An operator asks for a runbook. */
  ask(DetailType: string, detail: object): void {
    const Detail = JSON.stringify({ why: "a test", ...detail });
    const event = { EventBusName: LOCAL_BUS, Source: RUNBOOK_SOURCE, DetailType, Detail };
    this.aws.eventBridge.putEvents([event]);
  }

  /** The launch template gets a new version, and an operator rolls the servers. */
  roll(more: object = {}): void {
    this.group.launchTemplate.latest += 1;
    this.ask("Roll Group", { group: this.group.name, settle: "1m", ...more });
  }
}
