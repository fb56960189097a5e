import { readFile } from "node:fs/promises";
import { setTimeout as pause } from "node:timers/promises";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import type { RealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { until } from "../../helpers/wait.ts";

interface Allocation {
  readonly ID: string;
  /** Its replacement has the same name. */
  readonly Name: string;
  readonly CreateIndex: number;
  /** The id of its instance. */
  readonly NodeName: string;
  readonly ClientStatus: string;
  readonly DesiredStatus: string;
  readonly DeploymentStatus: { readonly Healthy: boolean | null } | null;
  readonly TaskStates: Record<string, { readonly FinishedAt: string }> | null;
}

interface Job {
  readonly ID: string;
  readonly Type: string;
  readonly TaskGroups: [
    {
      readonly Count: number;
      readonly Services: unknown[] | null;
      readonly EphemeralDisk: { readonly Migrate: boolean };
    },
  ];
}

const PROBE_MILLISECONDS = 100;

/** Has Nomad turn a job file into the body of its API. @param path within the repository */
export async function parseJob(nomad: RealNomad, path: string, Variables = ""): Promise<Job> {
  const JobHCL = await readFile(new URL(`../../../${path}`, import.meta.url), "utf8");
  const body = { JobHCL, Variables, Canonicalize: true };
  return (await operator(nomad, "POST", "/v1/jobs/parse", body)) as Job;
}

/** A job of `test/fixtures/jobs` on a real Nomad, as its users see it. Nothing here asks Drover. */
export class Workload {
  readonly #nomad: RealNomad;
  readonly #pool: string;
  readonly #job: Job;

  /** Submits a job file to a pool and its namespace. */
  static async submit(
    nomad: RealNomad,
    pool: string,
    file: string,
    Variables = "",
  ): Promise<Workload> {
    const job = await parseJob(nomad, `test/fixtures/jobs/${file}.nomad.hcl`, Variables);
    return Workload.submitParsed(nomad, pool, job);
  }

  static async submitParsed(nomad: RealNomad, pool: string, job: Job): Promise<Workload> {
    await operator(nomad, "POST", "/v1/jobs", { Job: { ...job, Namespace: pool, NodePool: pool } });
    return new Workload(nomad, pool, job);
  }

  /** Also waits until it has settled. */
  static async run(...what: Parameters<typeof Workload.submit>): Promise<Workload> {
    const workload = await Workload.submit(...what);
    await workload.settled();
    return workload;
  }

  private constructor(nomad: RealNomad, pool: string, job: Job) {
    this.#nomad = nomad;
    this.#pool = pool;
    this.#job = job;
  }

  allocations(): Promise<Allocation[]> {
    return this.#get(`/v1/job/${this.#job.ID}/allocations`);
  }

  /** The allocations that run and are meant to. */
  async running(): Promise<Allocation[]> {
    const all = await this.allocations();
    return all.filter((each) => each.ClientStatus === "running" && each.DesiredStatus === "run");
  }

  /** The instance of each allocation that runs. */
  async hosts(): Promise<string[]> {
    return (await this.running()).map(({ NodeName }) => NodeName).sort();
  }

  /** Waits until it runs as often as its file or `count` says; a service healthy, and with its deployment over. */
  settled(count = this.#job.TaskGroups[0].Count): Promise<void> {
    const { ID, Type } = this.#job;
    return until(async () => {
      const running = await this.running();
      if (running.length !== count) return false;
      if (Type !== "service") return true;
      // A successful deployment has the ModifyTime 0, so Nomad collects it soon after its allocations have moved.
      const { Status = "successful" } =
        (await this.#get<{ Status: string }>(`/v1/job/${ID}/deployment`)) ?? {};
      return Status === "successful" && running.every((each) => each.DeploymentStatus?.Healthy);
    }).catch(async (cause) => {
      throw new Error(`${ID} has not settled: ${JSON.stringify(await this.allocations())}`, {
        cause,
      });
    });
  }

  /**
   * Sends requests while `act` runs. @returns for how many seconds no replica has answered them.
   * @param only the id of the only allocation that counts.
   */
  async secondsDownWhile(act: () => Promise<unknown>, only?: string): Promise<number> {
    let isOver = false;
    const probe = async () => {
      let milliseconds = 0;
      while (!isOver) {
        const began = performance.now();
        const isUp = await this.#isUp(only);
        await pause(PROBE_MILLISECONDS);
        if (!isUp) milliseconds += performance.now() - began;
      }
      return milliseconds / 1_000;
    };
    const acting = act().finally(() => {
      isOver = true;
    });
    return (await Promise.all([probe(), acting]))[0];
  }

  /** Whether a registered address answers 200. A job without a service is up while a copy runs. */
  async #isUp(only?: string): Promise<boolean> {
    if (!this.#job.TaskGroups[0].Services) return (await this.running()).length > 0;
    const all = await this.#get<{ Port: number; AllocID: string }[]>(`/v1/service/${this.#job.ID}`);
    for (const { Port } of all.filter(({ AllocID }) => !only || AllocID === only)) {
      const answer = await fetch(`http://127.0.0.1:${Port}`).catch(() => undefined);
      await answer?.body?.cancel();
      if (answer?.ok) return true;
    }
    return false;
  }

  /** How many files of a migrating disk the newest allocation missed when it started. */
  async filesLost(): Promise<number> {
    if (!this.#job.TaskGroups[0].EphemeralDisk.Migrate) return 0;
    const { ID } = (await this.running()).reduce((a, b) => (a.CreateIndex > b.CreateIndex ? a : b));
    const { address, managementToken } = this.#nomad;
    const url = `${address}/v1/client/fs/cat/${ID}?path=alloc/found&namespace=${this.#pool}`;
    const text = await (await fetch(url, { headers: { "X-Nomad-Token": managementToken } })).text();
    const [, found, all] = /^(\d+) of (\d+) files/.exec(text) ?? [];
    if (!all) throw new Error(`allocation ${ID} does not say what it has found: ${text}`);
    return Number(all) - Number(found);
  }

  async #get<Answer>(path: string): Promise<Answer> {
    return (await operator(this.#nomad, "GET", `${path}?namespace=${this.#pool}`)) as Answer;
  }
}
