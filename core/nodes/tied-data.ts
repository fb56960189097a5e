import { isDownOrDisconnected } from "../cluster/identity.ts";
import { STICKY_DISK, type TaskGroup } from "../cluster/ports/workloads.ts";
import { readService } from "../cluster/services.ts";
import type { HeldData } from "../contracts/stored/local-data.ts";
import { readPlaceableElsewhere } from "../disruption/capacity.ts";
import { isUnconstrained, withoutResources } from "../disruption/kept-volumes.ts";
import { isUnique } from "../disruption/pinning.ts";
import { firstFreeName } from "../disruption/placement.ts";
import { PortError } from "../engine/ports/index.ts";
import { readDataAtRiskAfterDrain } from "./node.ts";
import type { Pass } from "./pass.ts";

/**
 * The data for which healing keeps a down node, which may only be cut off. docs/concepts/where-data-lives.md has the rule.
 * @throws {PortError} if that can't be told.
 */
export async function readTiedData(pass: Pass): Promise<HeldData[]> {
  if (pass.node && !isDownOrDisconnected(pass.node)) return [];
  // The services of a kept volume are down until the node is replaced.
  if (pass.policies.disruption.keptMounts?.length) return [];
  const inUse = (await readDataAtRiskAfterDrain(pass)).items
    .map((each) => ({ ...each, localData: each.localData.filter((it) => it !== STICKY_DISK) }))
    .filter(({ state, localData }) => state === "in-use" && localData.length > 0);
  if (inUse.length === 0) return [];
  // Auto Scaling replaces such a host anyway. By default it keeps one whose EBS volumes stall, and those can recover.
  const { system, instance } = (await pass.ports.compute.status(pass.instanceId)) ?? {};
  if (system === "impaired" || instance === "impaired") return [];
  const needed = await Promise.all(inUse.map((each) => isNeeded(pass, each).catch(unlessDenied)));
  return inUse.filter((_, index) => needed[index]);
}

async function isNeeded(pass: Pass, data: HeldData): Promise<boolean> {
  if (data.leaveData === false) return true;
  // "Not found" has to be said twice.
  const service = (await readService(pass, data)) ?? (await readService(pass, data));
  // An owner who stops the job while its node is down has not given its data up.
  if (!service) return true;
  const { group, responding } = service;
  const isMounted = data.localData.some((each) => group.localData.includes(each));
  const servesElsewhere = responding.some(({ nodeId }) => nodeId !== pass.node?.id);
  return isMounted && !servesElsewhere && isTied(pass, group);
}

const UNEVALUATED = ["regexp", "version", "<", "<=", ">", ">="];

/** Whether a constraint or a host volume rules out the other nodes, whatever their capacity. */
async function isTied(pass: Pass, group: TaskGroup): Promise<boolean> {
  if (isUnconstrained(group)) return false;
  // A constraint that Drover can't evaluate may be why the service runs nowhere.
  const isInDoubt = group.constraints.some(({ attribute, operator }) =>
    isUnique(attribute) ? operator !== "!=" : UNEVALUATED.includes(operator),
  );
  if (isInDoubt) return true;
  const demand = withoutResources(firstFreeName(group, new Set()), group);
  return (await readPlaceableElsewhere(pass, pass.node, [demand])).length === 0;
}

/** A namespace that the token can't read would otherwise keep its down nodes for ever. */
function unlessDenied(error: unknown): false {
  if (error instanceof PortError && error.kind === "denied") return false;
  throw error;
}
