import { createNomad } from "../../../core/clients/nomad/index.ts";
import { oneAToken } from "../shared.ts";
import { allocationsOf, type Cluster, type ContractNode, operator } from "./clusters.ts";

/** A job whose task stops as slowly as asked, on a real Nomad and on the model. */
export interface TestJob {
  readonly id: string;
  readonly type?: "service" | "batch" | "system" | "sysbatch";
  readonly stopTakesSeconds?: number;
  readonly killTimeoutSeconds?: number;
  readonly shutdownDelaySeconds?: number;
  readonly count?: number;
  /** @default for ever */
  readonly runsSeconds?: number;
  /** At the end of that, and without another try. */
  readonly fails?: boolean;
  /** How its task fails on every node. */
  readonly fault?:
    | "setup"
    | "driver"
    | "crash"
    | "check"
    | "hang"
    | "template"
    | "download"
    | "vault";
  /** More for its task. */
  readonly task?: object;
  readonly parameterized?: boolean;
  /** It has a `csi_plugin` block, and never opens the plugin's socket. */
  readonly isPlugin?: boolean;
  /** It runs, and its deployment calls it unhealthy after 14 s. */
  readonly neverHealthy?: boolean;
  /** So long its task may go on without being heard of, and is not replaced. */
  readonly lostAfterSeconds?: number;
  readonly memoryMb?: number;
  readonly nodePool?: string;
  /** A version with another one replaces the allocations. */
  readonly image?: string;
  /** More for its `update` block. */
  readonly update?: object;
  /** More for its task group. */
  readonly group?: object;
  readonly moreTasks?: readonly object[];
}

/**
 * The body of `POST /v1/jobs`. A real Nomad runs the script; the model goes by the Meta, since it
 * can't run anything.
 */
export function jobBody(job: TestJob) {
  const stop = job.stopTakesSeconds ?? 0;
  const type = job.type ?? "service";
  const { runsSeconds, fails = false } = job;
  const work =
    runsSeconds === undefined
      ? "while :; do sleep 0.1; done"
      : `sleep ${runsSeconds}; exit ${fails ? 1 : 0}`;
  const deadline = job.neverHealthy && { HealthyDeadline: 14e9 };
  const script =
    job.fault === "crash" ? "exit 1" : `trap 'sleep ${stop}; exit 0' TERM INT; ${work}`;
  return {
    Job: {
      ID: job.id,
      Name: job.id,
      Type: type,
      Datacenters: ["*"],
      NodePool: job.nodePool,
      Meta: {
        model_stop_seconds: `${stop}`,
        ...(runsSeconds !== undefined && { model_run_seconds: `${runsSeconds}` }),
        ...(job.image && { model_image: job.image }),
        ...(job.fault && { model_fault: job.fault }),
        ...(fails && { model_fails: "true" }),
        ...(job.neverHealthy && { model_never_healthy: "true" }),
      },
      ...(job.parameterized && { ParameterizedJob: { Payload: "optional" } }),
      TaskGroups: [
        {
          Name: "g",
          ...(!type.startsWith("sys") && { Count: job.count ?? 1 }),
          EphemeralDisk: { SizeMB: 120 },
          ...(fails && { RestartPolicy: { Attempts: 0, Mode: "fail" } }),
          ShutdownDelay: (job.shutdownDelaySeconds ?? 0) * 1e9,
          ...(job.lostAfterSeconds && {
            Disconnect: { LostAfter: job.lostAfterSeconds * 1e9, Replace: false },
          }),
          ...(type === "service" && {
            Migrate: { ...migrate, ...deadline },
            Update: { ...update, ...deadline, ...job.update },
          }),
          // The real clients have this network's configuration, and lack its plugin.
          ...(job.fault === "setup" && { Networks: [{ Mode: "cni/broken" }] }),
          ...(job.fault === "hang" && { Networks: [{ Mode: "cni/hanging" }] }),
          ...job.group,
          Tasks: [
            {
              ...task(script, job.memoryMb),
              ...(job.fault === "driver" && { Config: { command: "/no/such/program" } }),
              ...(job.fault === "template" && { Templates: [MISSING_SECRET] }),
              // The real clients have a Vault that refuses every login.
              ...(job.fault === "vault" && { Vault: { Role: "unknown" } }),
              ...job.task,
              Name: "t",
              KillTimeout: (job.killTimeoutSeconds ?? 5) * 1e9,
              ...(job.isPlugin && {
                CSIPluginConfig: { ID: job.id, Type: "controller", HealthTimeout: 600e9 },
              }),
            },
            ...(job.moreTasks ?? []),
            // The other one waits for its end.
            ...(job.neverHealthy
              ? [{ ...task("sleep 3600"), Name: "first", Lifecycle: first }]
              : []),
          ],
        },
      ],
    },
  };
}

function task(script: string, MemoryMB = 20): object {
  return {
    Driver: "raw_exec",
    Config: { command: "/bin/sh", args: ["-c", script] },
    Resources: { CPU: 20, MemoryMB },
    LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1 },
  };
}

const MISSING_SECRET = {
  DestPath: "secrets/password",
  EmbeddedTmpl: '{{ with nomadVar "nomad/jobs" }}{{ .password }}{{ end }}',
};
const first = { Hook: "prestart", Sidecar: false };
const healthy = {
  MaxParallel: 1,
  HealthCheck: "task_states",
  MinHealthyTime: 1e9,
  HealthyDeadline: 30e9,
};
const migrate = healthy;
const update = { ...healthy, ProgressDeadline: 60e9 };

/** Drover's client for the cluster. */
export const clientOf = oneAToken((address, token) =>
  createNomad({ address, token: async () => token || undefined, retry: { retries: 0 } }),
);

/** Registers jobs while only the one node takes work, and waits until all their tasks run there. */
export async function runOn(
  cluster: Cluster,
  node: ContractNode,
  jobs: readonly TestJob[],
): Promise<void> {
  const nomad = clientOf(cluster);
  const others = cluster.nodes.filter((other) => other.id !== node.id);
  for (const other of others) await nomad.setEligibility(other.id, false);
  for (const job of jobs) await operator(cluster, "POST", "/v1/jobs", jobBody(job));
  for (const { id } of jobs) {
    await cluster.until(async () => {
      const [allocation] = await allocationsOf(nomad, node, id);
      return allocation?.clientStatus === "running";
    }, 30);
  }
  for (const other of others) await nomad.setEligibility(other.id, true);
}

/**
 * Stops a job. Nomad stores the job's running version again when its deployment succeeds, which
 * undoes a stop of the same moment. Such a job is stopped a second time.
 */
export async function stopJob(cluster: Cluster, id: string): Promise<void> {
  const status = async () => {
    const latest = await operator(cluster, "GET", `/v1/job/${id}/deployment`);
    return (latest as { Status: string } | null)?.Status;
  };
  const wasDeploying = (await status()) === "running";
  await operator(cluster, "DELETE", `/v1/job/${id}`);
  if (!wasDeploying) return;
  await cluster.until(async () => (await status()) !== "running", 15);
  if ((await status()) === "successful") await operator(cluster, "DELETE", `/v1/job/${id}`);
}

/** Ends the jobs and lets both nodes take work again. */
export async function tidyUp(cluster: Cluster, jobIds: readonly string[]): Promise<void> {
  const nomad = clientOf(cluster);
  for (const id of jobIds) await stopJob(cluster, id);
  for (const node of cluster.nodes) {
    if (!(await nomad.node(node.id))) continue;
    await operator(cluster, "POST", `/v1/node/${node.id}/drain`, { MarkEligible: true });
    await cluster.until(async () => {
      const all = await nomad.allocations(node.id);
      const mine = all.filter(({ jobId }) => jobIds.includes(jobId));
      return mine.every(({ clientStatus }) =>
        ["complete", "failed", "lost"].includes(clientStatus),
      );
    }, 40);
  }
}

export const NO_DEADLINE = { deadlineNanoseconds: 0, ignoreSystemJobs: false, meta: {} };
export const MIGRATING = { EphemeralDisk: { SizeMB: 120, Migrate: true, Sticky: true } };

interface Stub {
  readonly ID: string;
  readonly ClientStatus: string;
  readonly DesiredStatus: string;
}

/** Ways to run jobs and look at them. `tidy` stops the jobs, and closes the clients. */
export function jobsIn(cluster: () => Cluster) {
  const jobs = new Set<string>();
  const openClients = [];
  const closeAfterTest = (client) => void openClients.push(client);
  const nomad = () => clientOf(cluster());
  const until = (isSo: () => Promise<boolean>) => cluster().until(isSo, 60);
  const get = (path: string) => operator(cluster(), "GET", path);

  /** A job that is stopped after the test, and ways to look at it. */
  function jobOf(job: TestJob) {
    jobs.add(job.id);
    const ref = { namespace: "default", jobId: job.id };
    const copies = () => nomad().copies(ref);
    const deployment = async () =>
      (await get(`/v1/job/${job.id}/deployment`)) as { Status: string; JobVersion: number } | null;
    const deployed = (version: number, status = "successful") =>
      until(async () => {
        const latest = await deployment();
        return latest?.JobVersion === version && latest.Status === status;
      });
    return {
      ref,
      copies,
      deployed,
      register: (changes: Partial<TestJob> = {}) =>
        operator(cluster(), "POST", "/v1/jobs", jobBody({ ...job, ...changes })),
      async runOnFirst() {
        await runOn(cluster(), cluster().nodes[0], [job]);
        if (!job.neverHealthy) await deployed(0);
      },
      async stopped() {
        const all = (await get(`/v1/job/${job.id}/allocations`)) as Stub[];
        return all.filter(({ DesiredStatus }) => DesiredStatus === "stop");
      },
      async whyBlocked() {
        await until(async () => (await nomad().blockedGroups(ref)).size > 0);
        return (await nomad().blockedGroups(ref)).get("g");
      },
    };
  }

  async function tidy(): Promise<void> {
    await Promise.all(openClients.splice(0).map((client) => client.close()));
    await tidyUp(cluster(), [...jobs]);
    jobs.clear();
  }

  return { nomad, until, get, jobOf, tidy, closeAfterTest };
}
