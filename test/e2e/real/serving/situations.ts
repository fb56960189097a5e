import type { OracleJob } from "./job.ts";
import { hasChecks, KINDS, SECOND } from "./kinds.ts";

// Each situation ends in a lasting state, so that all of them can stand side by side.

type Step = (job: OracleJob) => unknown;

const run =
  (specification = {}): Step =>
  (job) =>
    job.run(specification);
const set =
  (fault: string): Step =>
  (job) =>
    job.set(fault);
const clear =
  (fault: string): Step =>
  (job) =>
    job.clear(fault);
const judged =
  (isHealthy: boolean, version = 0): Step =>
  (job) =>
    job.untilJudged(isHealthy, version);
const deployment =
  (status: string): Step =>
  (job) =>
    job.untilDeployment(status);
const steer =
  (command): Step =>
  (job) =>
    job.steerDeployment(command);
const replica =
  (holds): Step =>
  (job) =>
    job.untilReplica(holds);
const move: Step = (job) => job.move();
const restart: Step = (job) => job.restart();

const running = replica((each) => each.ClientStatus === "running");
const secondVersion = replica((each) => each.JobVersion === 1);
const awaitsRestart = (task: string) =>
  replica(
    ({ TaskStates }) => TaskStates?.[task]?.State === "pending" && TaskStates[task].Restarts > 0,
  );

const SHORT = { HealthyDeadline: 20 * SECOND };
const IMPATIENT = { ...SHORT, ProgressDeadline: 30 * SECOND };
/** After a crash, the task waits for its restart for as long as the test runs. */
const BACKS_OFF = { restart: { Delay: 3_000 * SECOND, Attempts: 2 } };
const SECRET = { needsSecret: true };
const PRESTART = { helpers: ["prestart"] };
const SIDECAR = { helpers: ["sidecar"] };
const CANARY = { update: { Canary: 1 } };
const MANUAL = { update: { HealthCheck: "manual" } };
const TASK_STATES = { update: { HealthCheck: "task_states" } };
const UNENDING = { update: { MinHealthyTime: 3_000 * SECOND } };
const NO_DEPLOYMENTS = { update: { MaxParallel: 0 } };
const SYSTEM = { type: "system" };

const healthy = (specification = {}) => [run(specification), judged(true)];
const deployed = (specification = {}) => [...healthy(specification), deployment("successful")];
const started = (specification = {}) => [run(specification), running];
/** The first replica meets a fault, and Nomad marks it unhealthy. */
const deployedInto = (fault: string, specification = {}) => [
  set(fault),
  run({ update: IMPATIENT, migrate: SHORT, ...specification }),
  judged(false),
];
/** A replacement outside a deployment meets a fault. */
const movedInto = (fault: string, specification = {}, verdict = judged(false)) => [
  ...deployed({ migrate: SHORT, ...specification }),
  set(fault),
  move,
  verdict,
];
/** If the checks pass, Nomad at times marks a replica healthy although a task beside the main task has crashed. */
const anyVerdict = replica((each) => each.DeploymentStatus);
const withCanary = [...deployed(CANARY), run({ ...CANARY, version: "2" }), judged(true, 1)];
const withFirstCheck = [
  ...deployed({ ...CANARY, isUnchecked: true }),
  run({ ...CANARY, version: "2" }),
  judged(true, 1),
];
const withAddedCheck = [...deployed({ isUnchecked: true }), run()];
const failsLater = [...healthy(), set("health")];
const lateAfterMove = [...movedInto("secret", SECRET), clear("secret")];

const ALL = Object.keys(KINDS);
const USUAL = ["none", "consul-unchecked", "nomad", "consul"];
const FEW = ["none", "nomad", "consul"];
const CHECKED = ["nomad", "consul"];
const WITH_READINESS = ["nomad-ready-tcp", "consul-ready-tcp"];
const IN_CONSUL = ["consul-unchecked", "consul"];

/** By name: the kinds of job, the steps, and the node if that is not `main`. `cluster.ts` says what happens to each node. */
type Situations = Record<string, [kinds: string[], steps: Step[], node?: string]>;

const SERVING: Situations = {
  deployed: [ALL, healthy()],
  moved: [USUAL, [...deployed(), move, judged(true)]],
  "template-late": [USUAL, [...deployedInto("secret", SECRET), clear("secret")]],
  "template-late-moved": [[...USUAL, "nomad-ready", "consul-ready"], lateAfterMove],
  "prestart-late": [FEW, [...deployedInto("prestart", PRESTART), clear("prestart")]],
  "prestart-late-moved": [USUAL, [...movedInto("prestart", PRESTART), clear("prestart")]],
  "poststop-late-moved": [
    FEW,
    [...movedInto("prestart", { helpers: ["prestart", "poststop"] }), clear("prestart")],
  ],
  "crashes-at-first": [FEW, [...deployedInto("crash"), clear("crash")]],
  "crashes-at-first-moved": [USUAL, [...movedInto("crash"), clear("crash")]],
  restarted: [FEW, [...healthy(), restart]],
  "poststart-ended": [FEW, healthy({ helpers: ["poststart", "poststop"] })],
  "poststart-crashes": [
    ["none", "consul"],
    movedInto("poststart", { ...BACKS_OFF, helpers: ["poststart"] }, anyVerdict),
  ],
  "sidecar-crashes": [
    FEW,
    movedInto("sidecar", { ...BACKS_OFF, helpers: ["lateSidecar"] }, anyVerdict),
  ],
  "sidecar-crashes-later": [
    FEW,
    [...healthy({ ...BACKS_OFF, ...SIDECAR }), set("sidecar"), awaitsRestart("sidecar")],
  ],
  "check-passes-late": [CHECKED, [...deployedInto("health"), clear("health")]],
  "check-passes-late-moved": [
    [...CHECKED, "nomad-task", "consul-task"],
    [...movedInto("health"), clear("health")],
  ],
  "second-check-fails": [
    ["nomad-two", "consul-two"],
    [...healthy(), set("second")],
  ],
  "task-states": [CHECKED, healthy(TASK_STATES)],
  manual: [FEW, started(MANUAL)],
  "manual-rejected": [FEW, [...started(MANUAL), steer("allocation-health")]],
  "deployment-failed": [FEW, [...started(UNENDING), steer("fail")]],
  "deployment-paused": [FEW, [...started(UNENDING), steer("pause")]],
  canary: [FEW, withCanary],
  "canary-fails": [
    CHECKED,
    [
      ...deployed(CANARY),
      set("version-2"),
      run({ version: "2", update: { Canary: 1, ...IMPATIENT } }),
      deployment("failed"),
    ],
  ],
  "only-canary-serves": [CHECKED, [...withCanary, set("version-1")]],
  standby: [WITH_READINESS, [set("version-standby"), ...deployed({ hasStandby: true })]],
  "canary-leads": [WITH_READINESS, [...withCanary, set("version-1")]],
  "no-deployments": [FEW, started(NO_DEPLOYMENTS)],
  "no-deployments-late": [
    FEW,
    [...deployedInto("secret", { ...SECRET, ...NO_DEPLOYMENTS }), clear("secret")],
  ],
  "check-added": [CHECKED, [...withAddedCheck, judged(true, 1)]],
  "check-removed": [
    CHECKED,
    [...deployedInto("health"), run({ isUnchecked: true }), clear("health"), secondVersion],
  ],
  "first-check-in-canary": [CHECKED, withFirstCheck],
  system: [FEW, started(SYSTEM)],
  "system-late": [FEW, [...deployedInto("secret", { ...SECRET, ...SYSTEM }), clear("secret")]],
  "client-restarted": [USUAL, healthy(), "client-restarts"],
  "client-restarted-late": [FEW, lateAfterMove, "client-restarts"],
  "agent-stopped": [["none", "nomad"], healthy(), "agent-leaves"],
  "agent-crashed": [["none", "nomad"], healthy(), "agent-crashes"],
  "agent-restarted": [IN_CONSUL, healthy(), "agent-restarts"],
  "other-name": [IN_CONSUL, healthy(), "other-name"],
  "other-name-first-check": [["consul"], withFirstCheck, "other-name"],
  "other-datacenter": [IN_CONSUL, healthy(), "other-datacenter"],
  "other-consul-same-name": [["consul"], healthy(), "other-consul"],
};

const DOWN: Situations = {
  "template-waits": [FEW, deployedInto("secret", SECRET)],
  "template-waits-sidecar": [FEW, deployedInto("secret", { ...SECRET, ...SIDECAR })],
  "prestart-waits": [USUAL, deployedInto("prestart", PRESTART)],
  "prestart-waits-unjudged": [FEW, [set("prestart"), ...started(PRESTART)]],
  "crashes-for-ever": [FEW, [...deployedInto("crash", BACKS_OFF), awaitsRestart("app")]],
  "crashes-for-ever-sidecar": [
    FEW,
    [...deployedInto("crash", { ...BACKS_OFF, ...SIDECAR }), awaitsRestart("app")],
  ],
  "crashes-later": [USUAL, [...healthy(BACKS_OFF), set("crash"), awaitsRestart("app")]],
  "crashes-later-sidecar": [
    USUAL,
    [...healthy({ ...BACKS_OFF, ...SIDECAR }), set("crash"), awaitsRestart("app")],
  ],
  "check-fails": [CHECKED, deployedInto("health")],
  "check-fails-later": [ALL.filter(hasChecks), failsLater],
  "task-states-fails": [CHECKED, [set("health"), ...healthy(TASK_STATES)]],
  "manual-fails": [CHECKED, [set("health"), ...started(MANUAL)]],
  "no-deployments-fails": [
    CHECKED,
    [set("health"), ...started({ ...NO_DEPLOYMENTS, migrate: SHORT })],
  ],
  "check-added-fails": [CHECKED, [...withAddedCheck, secondVersion, set("health")]],
  "system-fails": [CHECKED, [set("health"), ...started(SYSTEM)]],
  "client-restarted-fails": [CHECKED, failsLater, "client-restarts"],
  "agent-stopped": [IN_CONSUL, healthy(), "agent-leaves"],
  "agent-crashed": [IN_CONSUL, healthy(), "agent-crashes"],
  "agent-never-joins": [IN_CONSUL, healthy(), "agent-never-joins"],
  "other-name-fails": [["consul"], failsLater, "other-name"],
  "other-datacenter-fails": [["consul"], failsLater, "other-datacenter"],
};

const rowsOf = (situations: Situations, serves: boolean) =>
  Object.entries(situations).flatMap(([situation, [kinds, steps, node = "main"]]) =>
    kinds.map((kind) => ({ id: `${situation}--${kind}`, situation, kind, steps, node, serves })),
  );

/** A job for each situation and kind. The oracle waits until a client confirms `serves`. */
export const ROWS = [...rowsOf(SERVING, true), ...rowsOf(DOWN, false)];
