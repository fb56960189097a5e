import * as z from "zod";
import type { NomadNode } from "../../cluster/ports/cluster.ts";
import type { NodeProbes, ProbeResult, ProbeRun, ProbeStart } from "../../cluster/ports/probes.ts";
import type { TaskFailure } from "../../cluster/ports/tasks.ts";
import type { JobRef, NamedJob, Workloads } from "../../cluster/ports/workloads.ts";
import {
  PROBE_IMAGE,
  PROBE_NAMESPACE,
  PROBE_UNREACHED,
  probeJobId,
} from "../../contracts/probe.ts";
import { secondsBetween } from "../../contracts/util/time.ts";
import { isRefusal, PortError } from "../../engine/ports/index.ts";
import type { ApiHttp } from "../http/api.ts";
import { hasTimedOut, jobPath } from "./allocations.ts";
import { readNode } from "./nodes.ts";
import { type JobTemplate, purgeJob, readTemplate, submitPinned } from "./pinned-jobs.ts";
import { outcomeOf } from "./task-outcomes.ts";
import { WithTasks } from "./task-states.ts";

/**
 * A probe is a batch job that is pinned to its node, and passes by completing. Each run has its own task group name, because
 * Nomad keeps the allocations of a purged job for a while.
 */
export function createProbes(
  http: ApiHttp,
  workloads: Pick<Workloads, "blockedGroups">,
): NodeProbes {
  async function start(run: ProbeRun): Promise<ProbeStart> {
    const { nodeId, job } = run;
    const node = await readNode(http, nodeId);
    if (!node) return cannotRun("Nomad does not know the node");
    if (!job && !node.hasProbe) return { kind: "no-probe" };
    const template = job ? await readProbeJob(http, job) : BUILT_IN_PROBE;
    if (!template) {
      const wanted = "sysbatch or parameterised job with one task group";
      return cannotRun(`heal.probeJob: ${job?.id} in ${job?.namespace} is not a ${wanted}`);
    }
    // Nomad 2.1 would run a placed probe again, and the second result would hide the first.
    const { kind } = await readProbe(run, run.at);
    if (kind === "not-started" || kind === "unplaced")
      await submitPinned(http, refOf(run), asProbe(template, run, node), nodeId);
    return { kind: "started" };
  }

  async function readProbe(run: ProbeRun, now: Date): Promise<ProbeResult> {
    const ref = refOf(run);
    const read = async <T>(part: string, schema: z.ZodType<T>): Promise<T | undefined> => {
      const call = { path: jobPath(ref.jobId) + part, query: { namespace: ref.namespace } };
      return (await http.read({ method: "GET", ...call }, schema))?.value;
    };
    const group = groupOf(run);
    const [job, all = []] = await Promise.all([
      read("", Groups),
      read("/allocations", z.array(WithTasks)),
    ]);
    if (!job?.TaskGroups.some(({ Name }) => Name === group)) return { kind: "not-started" };
    const [latest] = all
      .filter(({ TaskGroup }) => TaskGroup === group)
      .sort((a, b) => b.CreateTime - a.CreateTime);
    if (latest) return resultOf(latest, run, now);
    if (!(await workloads.blockedGroups(ref)).has(group)) return { kind: "running" };
    const why = await whyUnplaced(run, ref);
    // Drover installs the CNI plugins wherever its built-in probe runs, so a missing plugin is a fault of the node.
    return !run.job && why.includes(CNI_CONSTRAINT)
      ? { kind: "failed", why: `Nomad finds no usable CNI plugin on the node (${why})` }
      : { kind: "unplaced", why };
  }

  /** Why Nomad can't place the probe. Omits the constraint that pins the probe to its node, which only excludes the other nodes. */
  async function whyUnplaced(run: ProbeRun, ref: JobRef): Promise<string> {
    if (!(await readNode(http, run.nodeId))?.eligible) return "the node is ineligible";
    const reasons = (await workloads.blockedGroups(ref)).get(groupOf(run))?.split(", ") ?? [];
    return reasons.filter((each) => !each.includes(run.nodeId)).join(", ") || "no eligible node";
  }

  return {
    startProbe: (run) =>
      start(run).catch((error: unknown) => {
        if (isRefusal(error)) return cannotRun(error.message);
        throw error;
      }),
    readProbe,
    endProbe: (run) =>
      purgeJob(http, refOf(run)).catch((error: unknown) => {
        if (!(error instanceof PortError && error.kind === "denied")) throw error;
      }),
  };
}

/** @returns undefined unless the job can be a probe. */
export async function readProbeJob(http: ApiHttp, job: NamedJob): Promise<JobTemplate | undefined> {
  const template = await readTemplate(http, job);
  return template?.TaskGroups?.length === 1 ? template : undefined;
}

/**
 * Nomad adds this constraint to a job with bridge networking. A client that restarted without a CNI plugin fails the
 * constraint.
 */
const CNI_CONSTRAINT = "attr.plugins.cni.version.";

const Groups = z.object({ TaskGroups: z.array(z.object({ Name: z.string() })) });

function refOf({ nodeId, job }: Omit<ProbeRun, "at">): JobRef {
  return { namespace: job?.namespace ?? PROBE_NAMESPACE, jobId: probeJobId(nodeId) };
}

function groupOf({ at }: ProbeRun): string {
  return `run-${Math.floor(at.getTime() / 1_000)}`;
}

function cannotRun(why: string): { readonly kind: "cannot-run"; readonly why: string } {
  return { kind: "cannot-run", why };
}

/**
 * Adapts a job for use as a probe: it registers no services, and has the lowest priority, so that it never preempts
 * another job.
 */
function asProbe(template: JobTemplate, run: ProbeRun, { nodePool }: NomadNode): JobTemplate {
  return {
    ...template,
    Priority: 1,
    NodePool: nodePool,
    Datacenters: ["*"],
    TaskGroups: template.TaskGroups?.map(({ Services: _, Scaling: _scaling, ...group }) => ({
      ...group,
      Name: groupOf(run),
      Tasks: group.Tasks?.map(({ Services: _, ...task }) => task),
    })),
  };
}

/** A probe needs nothing from outside its node, so a healthy node starts it within seconds. */
const MAX_PENDING_SECONDS = 180;
/** A probe that runs longer is inconclusive, not failed: the job may be written never to exit. */
const MAX_RUNNING_SECONDS = 300;

function resultOf(body: WithTasks, run: ProbeRun, now: Date): ProbeResult {
  const { state, failure, pending, createdAt } = outcomeOf(body);
  if (hasTimedOut(body)) return cannotRun("the probe job exceeded its max_run_duration");
  if (state === "finished") return { kind: "passed" };
  if (failure && body.ClientStatus === "failed") return resultOfFailure(failure, run);
  if (state === "ended")
    return cannotRun("its allocation was stopped or lost before the probe finished");
  // Nomad's clock may be behind Drover's, so use the smaller age: since the probe was requested, or since it was placed.
  const seconds = Math.min(secondsBetween(run.at, now), secondsBetween(createdAt, now));
  if (pending && !pending.isDependency && seconds >= MAX_PENDING_SECONDS) {
    const why = `its task has stayed pending for ${MAX_PENDING_SECONDS / 60} minutes`;
    return { kind: "failed", why: withMessage(why, pending.message) };
  }
  if (seconds < MAX_RUNNING_SECONDS) return { kind: "running" };
  const why = `the probe job did not finish within ${MAX_RUNNING_SECONDS / 60} minutes`;
  return cannotRun(withMessage(why, (pending ?? failure)?.message));
}

function resultOfFailure({ kind, message }: TaskFailure, { job }: ProbeRun): ProbeResult {
  if (kind === "dependency")
    return cannotRun(withMessage("a dependency outside the node is unavailable", message));
  const isUnreached = !job && Number(/^Exit Code: (\d+)/.exec(message)?.[1]) === PROBE_UNREACHED;
  const exited = isUnreached ? "its port does not answer at the node's address" : "it has exited";
  return {
    kind: "failed",
    why: withMessage(kind === "crash" ? exited : "it could not be started", message),
  };
}

function withMessage(clause: string, message: string | undefined): string {
  return message ? `${clause} (${message})` : clause;
}

const PORT = 8080;

/** Tries to connect for about half a minute. The shell variables have no braces, since Nomad would interpolate them. */
const CONNECT = `for attempt in 1 2 3 4 5 6 7 8 9 10; do
  /usr/bin/timeout 2 /bin/bash -c 'read -r line </dev/tcp/$NOMAD_HOST_IP_probe/$NOMAD_HOST_PORT_probe && [ "$line" = drover ]' && exit
  /bin/sleep 2
done
exit ${PROBE_UNREACHED}`;

function task(Name: string, Config: object): Record<string, unknown> {
  return {
    Name,
    Driver: "docker",
    User: "65534",
    Config: {
      image: PROBE_IMAGE,
      // Docker's own limit, which Nomad does not reserve. A container may need more than 10 MB to start.
      memory_hard_limit: 128,
      // In place of the pool's log driver, which may depend on CloudWatch.
      logging: [{ type: "json-file" }],
      ...Config,
    },
    // 10 MB is the least memory that Nomad accepts. With less CPU, the tasks of a busy node could starve the probe.
    Resources: { CPU: 20, MemoryMB: 10 },
    LogConfig: { Disabled: true, MaxFiles: 1, MaxFileSizeMB: 1 },
    KillSignal: "SIGKILL",
  };
}

/** The built-in probe: a server in a bridge network, and a client on the host network that connects as a health check would. */
const BUILT_IN_PROBE: JobTemplate = {
  Type: "batch",
  TaskGroups: [
    {
      Networks: [{ Mode: "bridge", DynamicPorts: [{ Label: "probe", To: PORT }] }],
      EphemeralDisk: { SizeMB: 10 },
      RestartPolicy: { Attempts: 0, Mode: "fail" },
      Tasks: [
        {
          ...task("server", {
            command: "/usr/bin/systemd-socket-activate",
            args: [
              ...[`--listen=0.0.0.0:${PORT}`, "--accept", "--inetd"],
              ...["/bin/bash", "--norc", "-c", "echo drover"],
            ],
          }),
          Lifecycle: { Hook: "prestart", Sidecar: true },
        },
        task("client", { network_mode: "host", command: "/bin/bash", args: ["-c", CONNECT] }),
      ],
    },
  ],
};
