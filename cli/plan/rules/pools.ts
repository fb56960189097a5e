import { matchesGlob } from "node:path";
import { jobName } from "../../../core/cluster/job-names.ts";
import { groupName } from "../../../core/contracts/config/cluster.ts";
import { nodePoolOf, type Pool } from "../../../core/contracts/config/pools.ts";
import { keptVolumesOf } from "../../../core/contracts/config/volumes.ts";
import { listed } from "../../../core/contracts/util/text.ts";
import { isVersion } from "../../../core/contracts/versions.ts";
import {
  confirm,
  type Edit,
  type Effect,
  type Rule,
  type Rules,
  safe,
  warning,
} from "../change.ts";
import { lostVolumesWarning, poolNamed, replacementsOf, sizeOf } from "../pools.ts";
import { judgeLowerMaximum, judgeScaleIn } from "../sizes.ts";
import { judgeMoreShrinking } from "./automation.ts";
import {
  AFTER_ROLL,
  APPLIES_AT_ONCE,
  dropped,
  each,
  ifDropped,
  ifLower,
  together,
  under,
  warningWithRoll,
  ZONAL_SHIFT,
} from "./kinds.ts";
import {
  architectureChangeWarning,
  imageArchitectureWarning,
  isAsLarge,
  MACHINES,
} from "./machines.ts";
import { POLICIES, SHORTER_DRAIN } from "./policies.ts";
import { judgeVolumes, judgeVolumesOfNewPool, judgeZone, sharedNameRisk } from "./volumes.ts";

const NO_TERMINATION = safe("Auto Scaling terminates no instance for this change.");
const SMALLER =
  " New machines can be smaller, or lack hardware that the old ones have, so a job may fit on none.";
const ROOT_ACCESS = warning(
  "Whoever may submit a job to this pool gets root access to its machines.",
);
const MORE_CONNECTIONS = warningWithRoll(
  "New machines also accept what these security groups allow.",
  "Running machines need a roll.",
);
const OFFERS_LESS = warning("Jobs that depend on the old value can't be placed on new machines.");

const addedOrRemoved: Rule = (edit) => {
  const pool = poolNamed(edit.before, edit.entry);
  if (!pool) return judgeAddedPool(edit.to as Pool, edit);
  const kept = listed(keptVolumesOf(pool).map(({ name }) => name));
  if (kept) {
    return confirm(
      `Its node is drained once you have stopped the jobs that use ${kept}, and then its group is deleted. A kept volume stays in AWS with its data, gets no more backups, and no other pool attaches it.${lostVolumesWarning(pool)}`,
    );
  }
  if (sizeOf(pool, edit) === 0) return warning("Its Auto Scaling group is empty, and is deleted.");
  const targets = listed(replacementsOf(pool, edit.after).map(({ name }) => name));
  const drain = targets
    ? `Its nodes are drained to ${targets}, and then its group is deleted. Local data blocks the drain.`
    : `Its nodes are drained, and then its group is deleted. No other pool has the node pool ${nodePoolOf(pool)}, so its jobs block the drain until you stop or move them.`;
  const loss = lostVolumesWarning(pool);
  return (loss || !targets ? confirm : warning)(drain + loss);
};

/** The risks of a new pool for the existing jobs of its Nomad node pool, which can be placed on it. */
function judgeAddedPool(pool: Pool, edit: Edit): Effect {
  const { before, after } = edit;
  const peers = replacementsOf(pool, before);
  const replaced = peers.filter(({ name }) => !poolNamed(after, name));
  const risks = new Set([
    ...peers.map((peer) => architectureChangeWarning(peer, pool)),
    ...replaced.map((peer) => (isAsLarge(peer, pool) ? "" : SMALLER)),
    ...replaced.map((peer) =>
      offersAll(peer, pool)
        ? ""
        : ` It lacks a node class, datacenter, meta value, host network, volume or Docker option of ${peer.name}, which jobs may need.`,
    ),
    ...peers.map(
      (peer) =>
        dropped(additionsOf(peer), additionsOf(pool)) &&
        ` It lacks the setup script, image, IAM policies or security groups of ${peer.name}, whose jobs can run on it.`,
    ),
    keptVolumesOf(pool).length > 0 &&
    replacementsOf(pool, after).some((each) => keptVolumesOf(each).length === 0)
      ? " It shares its node pool, so other jobs can take the capacity that the job on its kept volume needs: leave out `nodePool`."
      : "",
  ]);
  const text = [...risks].join("");
  const shared = sharedNameRisk(pool, pool.volumes, edit);
  if (shared) return confirm(`Its Auto Scaling group is created.${shared}${text}`);
  return (text ? warning : safe)(`Its Auto Scaling group is created.${text}`);
}

function additionsOf({ setup, image, policyArns = [], securityGroupIds = [] }: Pool): string[] {
  return [setup ? "setup" : [], image ? "image" : [], policyArns, securityGroupIds].flat();
}

/** Whether `pool` has every node class, datacenter, meta value, network, volume and Docker option that jobs can use in `old`. */
function offersAll(old: Pool, pool: Pool): boolean {
  const offersOf = (each: Pool): unknown[] => [
    each.nodeClass,
    each.nomadDatacenter,
    each.meta,
    each.hostNetworks,
    each.volumes.map(({ name }) => name),
    Object.entries(each.docker).flatMap(([name, isOn]) => (isOn ? name : [])),
  ];
  return offersOf(old).every((offer, index) => !dropped(offer, offersOf(pool)[index]));
}

const nodePool = ofPool((old, pool) =>
  nodePoolOf(old) === nodePoolOf(pool)
    ? undefined
    : confirm(
        `Jobs of the node pool ${nodePoolOf(old)} lose capacity with each replaced machine. It is safer to add a pool, move the jobs, and remove this pool.`,
      ),
);

const maxSize = ofPool(
  (old, pool, edit) => judgeLowerMaximum(old, pool.maxSize, edit) ?? NO_TERMINATION,
);

const spotPercent = ofPool((old, _pool, edit) =>
  sizeOf(old, edit) === 0
    ? NO_TERMINATION
    : confirm(
        `Auto Scaling replaces instances by itself to reach that Spot share, with forced drains.${lostVolumesWarning(old)} To get voluntary drains instead, also rename the pool.`,
      ),
);

const scaling: Rule = ({ before, after, entry }) => {
  const [old, pool] = [poolNamed(before, entry), poolNamed(after, entry)];
  if (!pool?.scaling) return warning("The pool no longer grows with its load.");
  const { metric, targetPercent = 0 } = old?.scaling ?? {};
  return metric === pool.scaling.metric && pool.scaling.targetPercent < targetPercent
    ? NO_TERMINATION
    : judgeScaleIn(old ?? pool);
};

const minSize = ofPool((old, pool, edit) => {
  if (pool.minSize > old.minSize) return NO_TERMINATION;
  if (pool.scaling) return judgeScaleIn(old);
  return pool.capacity ? judgeMoreShrinking(edit) : NO_TERMINATION;
});

const machines = ofPool((old, pool) => {
  const risks =
    architectureChangeWarning(old, pool) +
    imageArchitectureWarning(old, pool) +
    (isAsLarge(old, pool) ? "" : SMALLER);
  return risks ? warning(risks.trim()) : AFTER_ROLL;
});

/** For a change of the Nomad datacenter, of one pool or of all: warns of jobs that list only the old datacenter. */
export const datacenter: Rule = ({ before, after, facts, entry }) => {
  const moves = before.groups.flatMap(({ name, join }) => {
    const to = after.groups.find((group) => group.name === name)?.join.datacenter;
    const isAffected = !entry || name === groupName(before.name, entry);
    return isAffected && to && join.datacenter && to !== join.datacenter ? { ...join, to } : [];
  });
  if (!moves[0]) return AFTER_ROLL;
  const stranded = (facts.services ?? []).filter(({ nodePool, datacenters = ["*"] }) =>
    moves.some(
      (move) =>
        [move.nodePool, "all"].includes(nodePool) &&
        datacenters.some((pattern) => matchesGlob(move.datacenter ?? "", pattern)) &&
        !datacenters.some((pattern) => matchesGlob(move.to, pattern)),
    ),
  );
  const jobs = listed([...new Set(stranded.map(jobName))]);
  return warning(
    `New machines can't run jobs whose only datacenter is ${moves[0].datacenter}${jobs && `: ${jobs}`}. Add ${moves[0].to} to such jobs first.`,
  );
};

/** The pools of a cluster that Drover creates. */
export const POOLS: Rules = {
  "cluster.pools.*": addedOrRemoved,
  ...under("cluster.pools.*", {
    ...POLICIES,
    ...MACHINES,
    "drain.maxKillTimeoutSeconds": ifLower(SHORTER_DRAIN, AFTER_ROLL),
    nodePool,
    nomadDatacenter: datacenter,
    minSize,
    maxSize,
    spotPercent,
    scaling: together("metric targetPercent", scaling),
    warmPool: safe("Only the warm pool's stopped instances are added or removed."),
    zonalShift: ZONAL_SHIFT,
    policyArns: ifDropped(
      (arns) => warning(`Running machines lose the permissions of ${arns} at once.`),
      warning("Whoever may submit a job to this pool can use its IAM policies."),
    ),
    securityGroupIds: (edit) => {
      const ids = dropped(edit.from, edit.to);
      return ids
        ? warning(`New machines lose the connections that ${ids} allows.`)
        : MORE_CONNECTIONS(edit);
    },
    instanceTypes: machines,
    attributes: together("architecture cpus memoryGigabytes", machines),
    volumes: together(
      "name gigabytes ephemeral keep path fromSnapshot backupDays backupHours iops throughput",
      (edit) =>
        edit.isNewEntry
          ? judgeVolumesOfNewPool(edit.to as Pool["volumes"], edit)
          : ofPool(judgeVolumes)(edit),
    ),
    zone: ofPool(judgeZone),
    ...each(
      "nodeClass meta hostNetworks",
      ifDropped(() => OFFERS_LESS, AFTER_ROLL),
    ),
    ...each("docker.privileged docker.hostPaths", ({ to }) => (to ? ROOT_ACCESS : OFFERS_LESS)),
    // No verdict on a mismatch here: versions.ts refuses a version that the pool does not install.
    "join.nomadVersion": ({ after, to }) =>
      !to || isVersion(after.cluster?.software?.nomad?.version, String(to))
        ? APPLIES_AT_ONCE
        : undefined,
  }),
};

/** A rule for a field of a pool that both configurations have. It protects machines and data, of which a new pool has none. */
function ofPool(judge: (old: Pool, pool: Pool, edit: Edit) => Effect | undefined): Rule {
  return (edit) => {
    const [old, pool] = [poolNamed(edit.before, edit.entry), poolNamed(edit.after, edit.entry)];
    return old && pool && judge(old, pool, edit);
  };
}
