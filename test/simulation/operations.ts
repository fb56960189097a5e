import * as fc from "fast-check";
import { HINTS_FOR } from "../../core/contracts/events/messages.ts";
import { replayEntry } from "../../core/contracts/events/replay.ts";
import { FLOW_NAMES, type FlowName } from "../../core/contracts/names.ts";
import { plusSeconds } from "../../local/clock.ts";
import { ask } from "../helpers/runbooks.ts";
import { TABLE_SAMPLES } from "../helpers/samples.ts";
import { BUS, GROUP } from "../helpers/scenario.ts";
import type { World } from "./world.ts";

/** Something that happens. It returns what, as a sentence, or undefined if it can't happen now. */
export type Happening = (world: World) => string | undefined | Promise<string | undefined>;

/** Few numbers, so that much happens to the same node. */
const nth = fc.nat({ max: 3 });
const seconds = (min: number, max: number) => fc.integer({ min, max });
const NOTHING: fc.Arbitrary<number> = fc.constant(0);

/** Something that happens to an instance in service. @param lasts a number of seconds that matters. */
export const toServing = (
  happen: (world: World, id: string, seconds: number) => ReturnType<Happening>,
  lasts = NOTHING,
) => toOneOf((world) => world.members().filter((id) => world.isServing(id)), happen, lasts);

/** The same, for one that may be leaving or joining. */
export const toAny = (
  happen: (world: World, id: string, seconds: number) => ReturnType<Happening>,
  lasts = NOTHING,
) => toOneOf((world) => world.members().filter((id) => world.findNode(id)), happen, lasts);

const toOneOf = (
  candidates: (world: World) => readonly string[],
  happen: (world: World, id: string, seconds: number) => ReturnType<Happening>,
  lasts: fc.Arbitrary<number>,
) =>
  fc.tuple(nth, lasts).map(
    ([number, seconds]): Happening =>
      (world) => {
        const all = candidates(world);
        const id = all[number % all.length];
        return id && happen(world, id, seconds);
      },
  );

/** An operator's setting of the whole cluster, which is taken back later. */
const settingFor = (
  duration: fc.Arbitrary<number>,
  text: string,
  set: (world: World) => void,
  takeBack: (world: World) => void,
) =>
  duration.map(
    (lasts): Happening =>
      (world) => {
        set(world);
        world.later(lasts, () => takeBack(world));
        return `an operator ${text} for ${lasts} s`;
      },
  );

const scheduled = (code: "instance-retirement" | "system-reboot") =>
  toServing(
    (world, id, within) => world.maintenance.schedule(id, code, within),
    seconds(300, 3_600),
  );

export function recommendRebalance(world: World, id: string): void {
  const { rebalance } = world.setting;
  world.cluster.aws.ec2.recommendRebalance(id);
  world.giveChoice(id, rebalance);
  if (rebalance === "cordon" || rebalance === "drain") world.keptByPolicy.add(id);
}

/** @returns that, as a sentence. */
export function interruptSpot(world: World, id: string): string {
  world.cluster.aws.ec2.interruptSpot(id);
  world.endsWithin(id, 120);
  world.giveReason(id);
  return `EC2 takes ${id} back in two minutes`;
}

/** Within this time a client that Nomad calls down returns without harm. */
const SHORT_SILENCE_SECONDS = 45;

/** The least that a group is scaled in to. */
const LEAST_INSTANCES = 2;

/** What an attacker can say of an instance: in a hint to a flow, or in an event of AWS that is replayed. */
const LIES = [
  ...FLOW_NAMES.flatMap((flow) => HINTS_FOR[flow].map((reason) => ({ flow, reason }))),
  ...TABLE_SAMPLES.flatMap(({ kind, bus, event }) => (bus ? [] : [{ reason: kind, event }])),
];

/** Forges a message which says that its time is over, or that there is plenty. */
function forge(world: World, id: string, lie: (typeof LIES)[number], ahead: number) {
  const { reason } = lie;
  const isSpot = reason === "spot-interruption" || reason === "rebalance";
  // Of a Spot instance nobody can tell whether that is true.
  if (world.setting.spot && isSpot) return undefined;
  const when = plusSeconds(world.clock.now(), ahead);
  if ("event" in lie) forgeEvent(world, id, lie.event, when);
  else forgeHint(world, id, lie, when);
  const how = "event" in lie ? "an event" : `a hint to ${lie.flow}`;
  return `an attacker forges ${how} about ${id}: ${reason}, at ${when.toISOString()}`;
}

function forgeHint(world: World, id: string, lie: { flow: FlowName; reason: string }, when: Date) {
  const { flow, reason } = lie;
  const hook = flow === "join-client" ? "drover-launch" : "drover-terminate";
  const hint = {
    key: `forged/${when.toISOString()}/${reason}`,
    reason,
    occurredAt: when,
    deadlineAt: when,
    hook: { group: GROUP, name: hook },
    why: "so says an attacker",
  };
  world.queuesOf.get(flow)?.queue.send(JSON.stringify({ nodeId: id, hint }));
}

/** Puts a sample on Drover's bus that is about another instance and another time. */
function forgeEvent(world: World, id: string, sample: object, when: Date) {
  const text = JSON.stringify({ ...sample, account: world.config.account })
    .replaceAll(/i-0123456789abcdef0/g, id)
    .replaceAll(/"20\d\d-[\d-]+T[\d:]+Z"/g, `"${when.toISOString()}"`)
    .replaceAll(/"\w{3}, \d\d \w{3} \d{4} [\d:]+ GMT"/g, `"${when.toUTCString()}"`);
  const event = { ...JSON.parse(text), id: `forged-${when.toISOString()}` };
  world.cluster.aws.eventBridge.putEvents([replayEntry(event, BUS)]);
}

/**
 * What AWS, machines and operators do to a cluster. What gives Drover a reason to take a node's work away says so
 * with `giveReason` or `giveChoice`, and what ends an instance whatever Drover does, with `endsWithin`.
 */
export const OPERATIONS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "scale in": fc.constant((world) => {
    const { group } = world;
    const { weight = 1 } = group;
    if (group.desiredCapacity <= LEAST_INSTANCES * weight) return undefined;
    world.cluster.aws.autoScaling.setDesiredCapacity(GROUP, group.desiredCapacity - weight);
    return `the group is scaled in to ${group.desiredCapacity}`;
  }),
  "scale out": fc.constant((world) => {
    if (world.group.desiredCapacity === world.group.maxSize) return undefined;
    world.launch(world.group.weight);
    return `the group is scaled out to ${world.group.desiredCapacity}`;
  }),
  "terminate in group": toServing((world, id) => {
    world.cluster.aws.autoScaling.terminateInstance(id, false);
    return `an operator has Auto Scaling replace ${id}`;
  }),
  "spot interruption": toServing((world, id) =>
    world.setting.spot ? interruptSpot(world, id) : undefined,
  ),
  rebalance: toServing((world, id) => {
    if (!world.setting.spot) return undefined;
    recommendRebalance(world, id);
    return `EC2 recommends to replace ${id}`;
  }),
  retirement: scheduled("instance-retirement"),
  reboot: scheduled("system-reboot"),
  "instance ends": toServing((world, id) => {
    world.endsWithin(id, 0);
    world.giveReason(id);
    world.cluster.aws.ec2.terminate(id);
    return `somebody terminates ${id} in EC2`;
  }),
  "client silent": toAny(
    (world, id, lasts) => {
      const nodeId = world.cluster.nodeId(id);
      world.cluster.nomad.stopAgent(nodeId);
      world.fallsSilent(id);
      if (lasts > SHORT_SILENCE_SECONDS) world.giveReason(id);
      world.later(lasts, () => {
        // It may have died meanwhile.
        if (!world.runs(id) || !world.cluster.machines.find(id)?.nomad.runs) return;
        world.silentSince.delete(id);
        world.cluster.nomad.startAgent(nodeId);
      });
      return `the Nomad client of ${id} can't be reached for ${lasts} s`;
    },
    fc.oneof(seconds(5, SHORT_SILENCE_SECONDS), seconds(SHORT_SILENCE_SECONDS + 1, 3_600)),
  ),
  "Nomad client dies": toAny(async (world, id) => {
    world.giveReason(id);
    world.fallsSilent(id);
    await world.cluster.killAgent(id, "nomad");
    return `the Nomad client of ${id} dies, until somebody restarts it`;
  }),
  "Nomad client flaps": toServing(
    (world, id, times) => {
      world.giveReason(id);
      world.fallsSilent(id);
      for (let n = 0; n < times; n++) {
        world.later(n * 300, () => world.runs(id) && world.cluster.killAgent(id, "nomad"));
      }
      return `the Nomad client of ${id} dies every five minutes, ${times} times`;
    },
    seconds(2, 8),
  ),
  "Docker dies": toAny(
    (world, id, lasts) => {
      const nodeId = world.cluster.nodeId(id);
      world.giveReason(id);
      world.cluster.nomad.setDocker(nodeId, false);
      world.later(lasts, () => world.cluster.nomad.setDocker(nodeId, true));
      return `the Docker daemon of ${id} does not run for ${lasts} s`;
    },
    seconds(60, 4_000),
  ),
  "Consul agent dies": toServing(async (world, id) => {
    world.giveReason(id);
    await world.cluster.killAgent(id, "consul");
    return `the Consul agent of ${id} dies, until somebody restarts it`;
  }),
  "status check fails": toServing(
    (world, id, lasts) => {
      const { ec2 } = world.cluster.aws;
      ec2.impair(id, "instance");
      world.giveReason(id);
      world.later(lasts, () => ec2.recover(id));
      return `the status check of ${id} fails for ${lasts} s`;
    },
    seconds(60, 4_000),
  ),
  "refuted event": toServing((world, id) => {
    world.cluster.aws.eventBridge.emit({
      source: "aws.ec2",
      detailType: "EC2 Instance State-change Notification",
      detail: { "instance-id": id, state: "shutting-down" },
    });
    return `an event says that ${id} shuts down, which it does not`;
  }),
  forgery: fc
    .constantFrom(...LIES)
    .chain((lie) =>
      toAny((world, id, ahead) => forge(world, id, lie, ahead), seconds(-90_000, 90_000)),
    ),
  "rebalance everywhere": fc.constant((world) => {
    if (!world.setting.spot) return undefined;
    for (const id of world.members()) if (world.isServing(id)) recommendRebalance(world, id);
    return "EC2 recommends to replace every instance";
  }),
  "warm pool": fc.constant((world) => {
    // Auto Scaling allows no warm pool beside weights.
    if (world.group.weight) return undefined;
    const maxPreparedCapacity = world.group.desiredCapacity;
    world.cluster.aws.autoScaling.putWarmPool(GROUP, { maxPreparedCapacity, reuseOnScaleIn: true });
    return "an operator gives the group a warm pool, into which a scale-in returns instances";
  }),
  "no metadata": toServing((world, id) => {
    const node = world.findNode(id);
    const address = world.cluster.aws.ec2.get(id).privateIpAddress;
    const name = `ip-${address.replaceAll(".", "-")}.corp.example.com`;
    if (!node) return undefined;
    world.cluster.nomad.state.updateNode(node, { name, address, attributes: {}, meta: {} });
    return `the Nomad client of ${id} is restarted without EC2's metadata: it is ${name} now`;
  }),
  "broken image": seconds(300, 3_600).map(
    (lasts): Happening =>
      (world) => {
        world.image.failure = { kind: "no-nomad" };
        world.later(lasts, () => {
          world.image.failure = undefined;
        });
        return `Nomad does not start on instances launched within ${lasts} s`;
      },
  ),
  "instance refresh": fc.constant((world) => {
    const { refreshes } = world.cluster.aws.autoScaling;
    if (refreshes.of(GROUP).some(({ status }) => status === "InProgress")) return undefined;
    refreshes.start(GROUP);
    return "an operator starts an instance refresh";
  }),
  "operator cordons": toAny(
    (world, id, lasts) => {
      const { writes } = world.cluster.nomad;
      world.byOperator(id, (node) => writes.setEligibility(node, false));
      const takeBack = () =>
        world.byOperator(id, (node) => {
          // Nomad refuses that while it drains the node: the operator tries again.
          if (node.drain) world.later(60, takeBack);
          else writes.setEligibility(node, true);
        });
      world.later(lasts, takeBack);
      return `an operator makes ${id} ineligible for ${lasts} s`;
    },
    seconds(30, 1_200),
  ),
  "operator drains": toAny(
    (world, id, lasts) => {
      const { writes } = world.cluster.nomad;
      const by = { markEligible: true, meta: null };
      const spec = { deadlineNanoseconds: lasts * 1e9, ignoreSystemJobs: false };
      world.drainedByHand.add(id);
      world.byOperator(id, (node) => writes.drain(node, spec, by));
      world.later(lasts, () => world.byOperator(id, (node) => writes.drain(node, null, by)));
      return `an operator drains ${id}, and ends that after ${lasts} s`;
    },
    seconds(60, 1_800),
  ),
  "operator ends a drain": toAny((world, id) => {
    if (!world.findNode(id)?.drain) return undefined;
    const by = { markEligible: true, meta: null };
    world.byOperator(id, (node) => world.cluster.nomad.writes.drain(node, null, by));
    return `an operator ends the drain of ${id}`;
  }),
  "operator protects": toServing(
    (world, id, lasts) => {
      const { autoScaling } = world.cluster.aws;
      autoScaling.protectInstances(GROUP, [id]);
      world.later(
        lasts,
        () => world.isServing(id) && autoScaling.protectInstances(GROUP, [id], false),
      );
      return `an operator protects ${id} from scale-in for ${lasts} s`;
    },
    seconds(60, 5_400),
  ),
  "operator asks to restart": toServing((world, id) => {
    ask(world, "Restart Agents", { nodes: [id] });
    return `an operator asks Drover to restart the agents of ${id}`;
  }),
  "operator observes": settingFor(
    seconds(60, 900),
    "turns Drover's mode to observe",
    (world) => world.turn("observe"),
    (world) => world.turn("act"),
  ),
  "operator pauses": settingFor(
    seconds(60, 900),
    "pauses Drover",
    (world) => world.turn("pause"),
    (world) => world.turn("act"),
  ),
  "operator suspends": settingFor(
    seconds(60, 1_800),
    "suspends ReplaceUnhealthy",
    (world) => world.cluster.aws.autoScaling.suspendProcesses(GROUP, ["ReplaceUnhealthy"]),
    (world) => world.cluster.aws.autoScaling.resumeProcesses(GROUP),
  ),
};
