import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { NomadNode } from "../../core/cluster/ports/cluster.ts";
import { startedUnhealthy } from "../../core/cluster/replicas.ts";
import { readServices } from "../../core/cluster/services.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import { isOurHook } from "../../core/contracts/config/hooks.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { readPlacement } from "../../core/disruption/capacity.ts";
import { demandsOf } from "../../core/disruption/moves.ts";
import { obstacleInGroup } from "../../core/disruption/obstacles.ts";
import { pinOf } from "../../core/disruption/pinning.ts";
import { isWithin } from "../../core/disruption/wait.ts";
import { again, next } from "../../core/engine/engine.ts";
import { readLocalDataLoss } from "../../core/nodes/local-data.ts";
import { isRaftPeer } from "../../core/nodes/raft-peers.ts";
import { keepDisksBeforeTermination } from "./keep-disks.ts";
import { hasLostDisk } from "./local-data.ts";
import { nodeToPrepare, readMovable, timeOf } from "./prepare.ts";
import { advance, type DrainPass, type DrainStep } from "./state.ts";
import { REPLACED, setUnhealthy } from "./terminate.ts";

const AWAITING_HOOK = again(
  15,
  "the node's services have no capacity elsewhere: they are drained at the terminate hook, when the replacement is on its way",
);

/**
 * Before a retirement in a full pool, asks for the replacement before the drain. A group that launches before it terminates sends
 * no hook while EC2 lacks capacity, so the drain begins without the hook after a third of the time.
 */
export const replaceFirst: DrainStep = {
  name: "ask for the replacement",
  async run(pass) {
    const { plan, mode, record, now } = pass;
    const { replacedAt } = record.progress;
    const node = nodeToPrepare(pass);
    if (!node || plan.class !== "maintenance" || plan.action !== "replace" || mode !== "act")
      return next;
    const time = timeOf(pass);
    const spentSeconds = replacedAt ? secondsBetween(replacedAt, now) : time.spentSeconds;
    if (!isWithin(1 / 3, { ...time, spentSeconds })) return next;
    if (replacedAt) {
      // Within an instance's grace period, Auto Scaling ignores the request.
      await orUnread(pass, setUnhealthy(pass));
      return AWAITING_HOOK;
    }
    if (
      !(await isRetired(pass)) ||
      !(await lacksCapacity(pass, node)) ||
      !(await mayEndAtHook(pass)) ||
      (await keepDisksBeforeTermination(pass)).kind !== "next"
    )
      return next;
    if ((await pass.act(REPLACED, () => setUnhealthy(pass))) !== "done") return next;
    advance(pass, { replacedAt: pass.now, decremented: false });
    return AWAITING_HOOK;
  },
  // The date does not wait for a failing call.
  onError: () => next,
};

/** EC2 announces the retirement of an instance with an EBS root volume as a stop. An instance survives the other events. */
const RETIREMENTS = ["instance-retirement", "instance-stop"];

async function isRetired({ ports, instanceId }: DrainPass): Promise<boolean> {
  const [event] = (await ports.compute.status(instanceId))?.scheduled ?? [];
  return event !== undefined && RETIREMENTS.includes(event.code);
}

/** Whether a replica fits nowhere, and a new node could take it. */
async function lacksCapacity(pass: DrainPass, node: NomadNode): Promise<boolean> {
  const services = await readServices(pass, await readMovable(pass, node), startedUnhealthy);
  const demands = services
    .filter(({ group }) => !pinOf(group, { nodeId: node.id, nodeName: node.name }))
    .flatMap((service) => demandsOf(service, pass.policies.disruption));
  return (await readPlacement(pass, node, demands)).unplaced.length > 0;
}

/** Whether Drover's hook will hold the instance, and a drain saves all that is on it. */
async function mayEndAtHook(pass: DrainPass): Promise<boolean> {
  const { ports, config, group, policies } = pass;
  if (!group || policies.disruption.keptMounts || hasLostDisk(pass)) return false;
  const [hooks, loss, isPeer, obstacle] = await Promise.all([
    ports.autoScaling.hooks(group),
    readLocalDataLoss(pass, { policy: policies.disruption, isDrained: true }),
    isRaftPeer(pass),
    obstacleInGroup(pass),
  ]);
  const hasHook = hooks.some(
    ({ name, transition }) =>
      transition === "terminating" && isOurHook(entryOf(config, group), transition, name),
  );
  return hasHook && loss.kind === "none" && !isPeer && !obstacle;
}
