import { NodeId } from "../../core/contracts/ids.ts";
import { plusSeconds } from "../clock.ts";
import type { ModelCluster } from "../cluster.ts";
import type { JobInput } from "../nomad/state.ts";
import { firstStart } from "./first-start.ts";
import type { Moment } from "./narrator.ts";
import { platform } from "./platform.ts";
import { roll } from "./roll.ts";
import { rotate } from "./rotate.ts";
import { scale } from "./scale.ts";
import { server } from "./server.ts";
import { site } from "./site.ts";
import { GROUP, instance, PACE, type Story } from "./stage.ts";
import { watch } from "./watch.ts";

/** What runs from the first: service and system work; one task of it is slow to stop. */
const WEB: JobInput = { id: "web", count: 6, stopTakesSeconds: 1, ...PACE };
const ORDERS = { id: "orders", count: 3, stopTakesSeconds: 8, killTimeoutSeconds: 15, ...PACE };
const LOGS: JobInput = { id: "logs", type: "system", stopTakesSeconds: 2 };

/** A cluster of three clients gets a fourth, which works and goes again. */
export const join: Story = {
  opening: `
1  A new instance starts, and has to prove what it is.
   A secret in its image or its user data could be read by everybody who can read those. So Drover makes
   its credentials when it starts: tokens for Nomad and Consul that are valid for its name only, and a
   Vault secret id in a wrapping that opens once. AWS proves who reads them: only this instance may read
   the parameter. If somebody opened the wrapping before, the instance reports that and does not join.
`,
  stage: { jobs: [WEB, ORDERS, LOGS] },

  async play({ cluster }, narrator) {
    const id = launch(cluster);
    const subject = watch(cluster, { id, expected: JOIN_MOMENTS }, narrator);
    subject.tell("Auto Scaling", `launches ${id}`);
    await narrator.untilFinished(subject, "joined");
    await narrator.until("it is in service", () => subject.has("in service"));
    await narrator.next("\n2  It is a member, and eligible: Nomad places allocations on it.\n");

    // The batch job runs for a few seconds only, which a busy machine can miss between two looks.
    let hasRun = false;
    cluster.nomad.onAllocationChange(() => {
      hasRun ||= tasksOn(cluster, id) >= TASKS;
    });
    for (const job of MORE_WORK) cluster.nomad.registerJob(job);
    await narrator.until("it runs allocations", () => hasRun);
    await narrator.next(
      "\n3  It has to go: first its tasks, then the instance, then its credentials and entries.\n",
    );
    cluster.aws.autoScaling.terminateInstance(id, true);
    await narrator.untilFinished(subject, "drained");
    return {
      subjects: [subject],
      measured: {
        launch: subject.times(
          ["launch event", "introduction"],
          ["launch event", "login at Vault"],
          ["launch event", "eligible"],
          ["launch event", "in service"],
        ),
        terminate: subject.times(
          ["terminate event", "ineligible"],
          ["terminate event", "last task stopped"],
          ["last task stopped", "shutting down"],
          ["terminated", "Nomad node purged"],
        ),
      },
      moral:
        "No task was killed: Drover completed the hook after the last one had stopped. Parameter Store, Consul,\n" +
        "Vault and Nomad have nothing left of the instance.",
    };
  },
};

/** A service that has somewhere to go, and one whose tasks take some seconds to stop. */
const WORK: readonly JobInput[] = [
  { id: "web", count: 6, stopTakesSeconds: 1, ...PACE },
  { id: "orders", count: 4, stopTakesSeconds: 4, killTimeoutSeconds: 15, ...PACE },
];

/** EC2 takes a Spot instance back. */
const spot: Story = {
  opening: `
1  Four Spot instances run services. EC2 takes one back in two minutes, and no hook or operator can stop
   that. Drover moves its tasks to other nodes before the time is over.
`,
  stage: { instances: 4, group: { spot: true }, jobs: WORK },

  async play({ cluster }, narrator) {
    const id = instance(0);
    await narrator.until("the services run", () => cluster.running(id).length > 0);
    const expected: Moment[] = ["Spot warning", ...DRAINING, ...ENDING];
    const subject = watch(cluster, { id, expected }, narrator);
    cluster.aws.ec2.interruptSpot(id);
    await narrator.until("its node is empty", () => subject.has("last task stopped"));
    const seconds = Math.round(subject.seconds("Spot warning", "last task stopped"));
    await narrator.next(
      `\n2  Empty after ${seconds} s of the 120. EC2 takes the instance now: the rest of the two minutes is left\n` +
        "   out. Auto Scaling finds out by itself, and launches another one, which joins.\n",
    );
    cluster.aws.ec2.terminate(id);
    await narrator.untilFinished(subject, "drained");
    await narrator.until("its replacement is in service", () => serves(cluster, 4, [id]));
    return {
      subjects: [subject],
      measured: {
        interruption: subject.times(
          ["Spot warning", "ineligible"],
          ["Spot warning", "last task stopped"],
          ["terminated", "Nomad node purged"],
        ),
      },
      moral:
        "No task was killed: the node was empty before EC2 took the instance, without any hook. Nothing of\n" +
        "it is left, and its replacement has joined.",
    };
  },
};

const DAYS = 9;

/** AWS Health announces the retirement of two instances at once. */
const health: Story = {
  opening: `
1  AWS Health announces that two of four instances will be retired in ${DAYS} days. That is not urgent, so
   Drover replaces them by the rules: one node of the pool at a time, in the group's maintenance windows
   (this group has none, so at once), and never the last healthy allocation of a service.
`,
  stage: { instances: 4, group: { budget: { pool: 1 } }, jobs: WORK },

  async play({ cluster }, narrator) {
    const affected = [0, 1].map(instance);
    const { aws } = cluster;
    await narrator.until("the services run", () =>
      affected.every((id) => cluster.running(id).length > 0),
    );
    const expected: Moment[] = ["Health event", ...DRAINING, "terminate event", ...ENDING];
    const subjects = affected.map((id, i) =>
      watch(cluster, { id, name: `${i + 1}`, expected }, narrator),
    );
    const notBefore = plusSeconds(aws.clock.now(), DAYS * 86_400);
    aws.ec2.scheduleAll(affected, { code: "instance-retirement", notBefore });
    await narrator.until("one waits for its turn", () =>
      subjects.some((subject) => subject.has("waiting for its turn")),
    );
    await narrator.until("the other one is replaced", () =>
      affected.some((id) => !aws.autoScaling.findMember(id)),
    );
    await narrator.next(
      "\n2  The second one waited, and went on running its tasks. Its turn comes when the first one's\n" +
        "   replacement is in service.\n",
    );
    for (const subject of subjects) await narrator.untilFinished(subject, "drained");
    await narrator.until("both are replaced", () => serves(cluster, 4, affected));
    const [first = {}, second = {}] = subjects.map((subject) =>
      subject.times(
        ["Health event", "ineligible"],
        ["Health event", "being drained"],
        ["last task stopped", "terminated"],
      ),
    );
    return {
      subjects,
      measured: { "instance 1": first, "instance 2": second },
      moral:
        "Both were replaced days before AWS would have ended them, one at a time. No task was killed.",
    };
  },
};

const HEAL_SWEEP_SECONDS = 5;

/** The shortest that may be configured; ten minutes by default. */
const TOLERANCE_SECONDS = 60;

/** Two Nomad agents die; a restart helps one of them. */
const heal: Story = {
  opening: `
1  The Nomad agents of two of five machines die, and no event reports that. The sweep finds both (every
   minute, here every ${HEAL_SWEEP_SECONDS} s), and heal-node asks every source before it acts. Then it restarts the agents
   through Systems Manager. On the second machine that does not help.
`,
  stage: {
    instances: 5,
    group: {
      heal: {
        toleranceSeconds: TOLERANCE_SECONDS,
        verifySeconds: 15,
        pollSeconds: 5,
        breaker: { unhealthy: 2 },
      },
      budget: { pool: 2, zone: 2 },
    },
    jobs: WORK,
    sweepSeconds: HEAL_SWEEP_SECONDS,
    hasStoodLong: true,
  },

  async play({ cluster }, narrator) {
    const [healed, broken] = [instance(0), instance(1)];
    await narrator.until("the services run", () => cluster.running(broken).length > 0);
    const recovery: Moment[] = ["Nomad agent down", "Nomad agent back"];
    const first = watch(
      cluster,
      { id: healed, name: "1", expected: recovery, ends: false },
      narrator,
    );
    const end: Moment[] = ["Nomad agent down", "terminate event", ...ENDING];
    const second = watch(
      cluster,
      { id: broken, name: "2", expected: end, hasDeadAgent: true },
      narrator,
    );
    await cluster.killAgent(healed, "nomad");
    await cluster.breakAgent(broken, "nomad");
    await narrator.untilFinished(first, "recovered");
    await narrator.next(
      `\n2  The first one is healthy again. The second has ${TOLERANCE_SECONDS} s to recover (ten minutes by default);\n` +
        "   then it is replaced, if the disruption budget and the circuit breaker allow it.\n",
    );
    await narrator.untilFinished(second, "to-be-replaced");
    await narrator.untilFinished(second, "cut-short");
    await narrator.until("all replicas run", () =>
      WORK.every(({ id, count }) => cluster.nomad.serving(id).length === count),
    );
    await narrator.until("its replacement is in service", () => serves(cluster, 5, [broken]));
    return {
      subjects: [first, second],
      measured: {
        "the first one": first.times(["Nomad agent down", "Nomad agent back"]),
        "the second one": second.times(
          ["Nomad agent down", "terminate event"],
          ["terminated", "Nomad node purged"],
        ),
      },
      moral:
        "A restart healed one node. The other was replaced when its time to recover was over, and not before.\n" +
        "Nobody can stop tasks under a dead agent: they ended with the instance, after Nomad had started them\n" +
        "elsewhere. So the outcome is cut-short, and names their jobs.",
    };
  },
};

const MISSED_SWEEP_SECONDS = 10;

/** An event gets lost on its way, and the sweep finds what it would have told. */
const missed: Story = {
  opening: `
1  An instance is scaled in. It waits at its terminate hook, but the event about that is lost: EventBridge
   delivers such events on best effort. Without the sweep nobody would drain it: the hook would time out,
   and its tasks would be killed.
`,
  stage: { jobs: WORK, sweepSeconds: MISSED_SWEEP_SECONDS },

  async play({ cluster }, narrator) {
    const id = instance(0);
    const { aws } = cluster;
    await narrator.until("the services run", () => cluster.running(id).length > 0);
    const expected: Moment[] = ["waiting at the hook", ...DRAINING, ...ENDING];
    const subject = watch(cluster, { id, expected }, narrator);
    const lost = "EC2 Instance-terminate Lifecycle Action";
    aws.eventBridge.delivery = (event) => (event["detail-type"] === lost ? [] : [0]);
    aws.autoScaling.terminateInstance(id, true);
    await narrator.until(
      "it waits at its hook",
      () => aws.autoScaling.findMember(id)?.lifecycleState === "Terminating:Wait",
    );
    subject.tell("Auto Scaling", `${id} is Terminating:Wait; its event does not arrive`);
    await narrator.next(
      `\n2  Every minute, here every ${MISSED_SWEEP_SECONDS} s, the sweep compares all sources. The hook's token was in the lost\n` +
        "   event, so Drover completes the hook by the instance's id.\n",
    );
    await narrator.untilFinished(subject, "drained");
    return {
      subjects: [subject],
      measured: {
        sweep: subject.times(
          ["waiting at the hook", "ineligible"],
          ["ineligible", "last task stopped"],
          ["last task stopped", "shutting down"],
        ),
      },
      moral: "No task was killed, although no event reported that the instance had to go.",
    };
  },
};

/** The stories that the demo can play, by their names. */
export const STORIES = {
  "first-start": firstStart,
  join,
  spot,
  health,
  heal,
  missed,
  platform,
  roll,
  scale,
  server,
  site,
  rotate,
} as const satisfies Record<string, Story>;

export type StoryName = keyof typeof STORIES;

/** What is registered when there is a fourth client: more of the services, and a batch job on all four. */
const MORE_WORK: readonly JobInput[] = [
  { ...WEB, count: 7 },
  { ...ORDERS, count: 4 },
  { id: "import", type: "batch", count: 4, runsSeconds: 6 },
];
/** How many of these tasks the fourth one runs. */
const TASKS = 4;

/** What every instance goes through that is drained. */
const DRAINING: readonly Moment[] = ["ineligible", "being drained", "last task stopped"];

/** What every instance goes through that ends. */
const ENDING: readonly Moment[] = [
  "shutting down",
  "terminated",
  "out of Consul's catalog",
  "Consul token deleted",
  "Nomad node purged",
];

/** What has to happen to an instance that joins and goes again. */
export const JOIN_MOMENTS: readonly Moment[] = [
  "launch event",
  "introduction",
  "login at Vault",
  "Consul agent alive",
  "Nomad node ready",
  "eligible",
  "in service",
  "terminate event",
  ...DRAINING,
  ...ENDING,
  "Vault token revoked",
  "introduction deleted",
];

/** Has the group launch one more. @returns its id. */
export function launch({ aws: { autoScaling } }: ModelCluster): NodeId {
  const group = autoScaling.group(GROUP);
  const before = new Set(group.members.keys());
  autoScaling.setDesiredCapacity(GROUP, group.desiredCapacity + 1);
  const id = [...group.members.keys()].find((each) => !before.has(each));
  if (!id) throw new Error("Auto Scaling launched nothing");
  return NodeId.parse(id);
}

/** Whether so many instances are in service, and these are gone. */
function serves(
  { aws: { autoScaling } }: ModelCluster,
  count: number,
  gone: readonly NodeId[],
): boolean {
  const members = [...autoScaling.group(GROUP).members.values()];
  const serving = members.filter(({ lifecycleState }) => lifecycleState === "InService");
  return serving.length === count && !gone.some((id) => autoScaling.findMember(id));
}

function tasksOn(cluster: ModelCluster, id: NodeId): number {
  return cluster.running(id).filter(({ clientStatus }) => clientStatus === "running").length;
}
