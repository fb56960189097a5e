import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { findNameClashes, nodePoolOf, type Pool } from "../../core/contracts/config/pools.ts";
import { allKeptVolumes, keptVolumesOf } from "../../core/contracts/config/volumes.ts";
import { listed } from "../../core/contracts/util/text.ts";
import type { StackTemplate } from "../deploy/assembly.ts";
import { type Change, type Comparison, confirm, type Facts, refused } from "./change.ts";
import { poolNamed, poolsOf, removedPools, replacementsOf } from "./pools.ts";
import { planTransition } from "./transition.ts";

// The ways of separating a job from its kept volume that no single field shows. rules/volumes.ts judges the fields.

/** Refuses to create the stack Pools beside the volumes of a destroyed deployment. An existing stack and a rebuild import them. */
export function findFormerVolumes(
  config: Config,
  deployed: readonly StackTemplate[],
  { keptVolumes = [] }: Facts,
): Change[] {
  if (config.cluster?.sealKeyArn || deployed.some(({ id }) => id === "Pools")) return [];
  return allKeptVolumes(config).flatMap(({ pool, volume: { name, fromSnapshot }, key }) => {
    const former = listed(
      keptVolumes.flatMap((each) => (each.key === key && each.hasData ? each.id : [])),
    );
    if (!former) return [];
    const effect = refused(
      `The former volume ${former} has the data of ${name}, and a new one would ${fromSnapshot ? `go back to ${fromSnapshot}` : "be empty"}. To use the former volume, deploy without this pool, and then add the pool. Or take a snapshot of it, and name that as fromSnapshot. To start anew, delete it.`,
    );
    return { path: `cluster.pools.${pool.name}.volumes`, edit: "created", ...effect };
  });
}

/** The edits after which another pool could run a job that has its data on a kept volume. */
export function compareKeptPools(comparison: Comparison): Change[] {
  return [...findNewlyFittingPools(comparison), ...findClashesInTransition(comparison)];
}

/** A Docker job with a host path names no volume, so only its constraints keep it on its pool. */
function findNewlyFittingPools({ before, after }: Comparison): Change[] {
  const peersOf = (kept: Pool, config: Config): Pool[] =>
    replacementsOf(kept, config).filter(
      ({ name, docker }) => docker.hostPaths && name !== kept.name,
    );
  return poolsOf(before)
    .filter(
      (pool) =>
        pool.docker.hostPaths && keptVolumesOf(pool).length > 0 && poolNamed(after, pool.name),
    )
    .flatMap((kept) => {
      const shared = peersOf(kept, before).flatMap(selectorsOf);
      const unique = selectorsOf(kept).filter((each) => !shared.includes(each));
      return peersOf(kept, after).flatMap((peer) => {
        const gained = listed(selectorsOf(peer).filter((each) => unique.includes(each)));
        const effect = confirm(
          `It allows host paths, and has the ${gained} of pool ${kept.name}. A job with a host path on that pool's kept volume can start here, without its data.`,
        );
        return gained
          ? { path: `cluster.pools.${peer.name}`, edit: "fits more jobs", ...effect }
          : [];
      });
    });
}

/** What a job can name to choose a pool. */
function selectorsOf(pool: Pool): string[] {
  const { nodeClass, nomadDatacenter, meta = {} } = pool;
  return [
    `node pool ${nodePoolOf(pool)}`,
    ...(nodeClass ? [`node class ${nodeClass}`] : []),
    ...(nomadDatacenter ? [`datacenter ${nomadDatacenter}`] : []),
    ...Object.entries(meta).map(([key, value]) => `meta ${key} = ${value}`),
  ];
}

/** A removed pool runs beside the new pools until it is drained. */
function findClashesInTransition(comparison: Comparison): Change[] {
  const { after } = comparison;
  const { groups = [] } = planTransition(comparison) ?? {};
  const draining = removedPools(comparison).filter(({ name }) =>
    groups.includes(groupName(after.name, name)),
  );
  return findNameClashes([...poolsOf(after), ...draining]).map(({ pool, other, name }) => ({
    path: `cluster.pools.${pool.name}.volumes`,
    edit: name,
    ...refused(
      `The pools ${pool.name} and ${other.name} would both offer ${name}, so its job would move without its data. Give the new volume another name, and copy the data: drover docs database.`,
    ),
  }));
}

/** What the owner has to know after a restore without a roll: one sentence for each volume that the edit has exchanged. */
export function describeUnusedVolumes(before: Config, after: Config): string[] {
  const former = allKeptVolumes(before);
  return allKeptVolumes(after)
    .filter(({ pool, volume, key }) =>
      former.some(
        (old) => old.pool.name === pool.name && old.volume.name === volume.name && old.key !== key,
      ),
    )
    .map(
      ({ pool, volume }) =>
        `The jobs of pool ${pool.name} still use the former volume ${volume.name}, which gets no more backups. Whatever they write before their node is replaced stays on that volume.`,
    );
}
