import { type BlockedEvaluation, nodePoolOf } from "../../core/cluster/picture.ts";

/** The first jobs of each node pool have reserved places, so that another pool's services can't keep the pool from growing. */
const RESERVED_JOBS = 10;

/** A lower rank is examined first. */
const RANK = { reserved: 0, service: 1, batch: 2 } as const;

/**
 * The order in which a pass examines waiting jobs: services before batch jobs, and the node pools in turns.
 * @param waiting the longest wait first.
 */
export function inFairOrder<Waiting extends { readonly evaluation: BlockedEvaluation }>(
  waiting: readonly Waiting[],
): Waiting[] {
  const rankByType = ({ evaluation }: Waiting): number =>
    evaluation.isBatch ? RANK.batch : RANK.service;
  const servicesFirst = waiting.toSorted((a, b) => rankByType(a) - rankByType(b));
  const queuesByPool = Map.groupBy(servicesFirst, ({ evaluation }) => nodePoolOf(evaluation));
  return [...queuesByPool.values()]
    .flatMap((queue) =>
      queue.map((job, position) => ({
        job,
        position,
        rank: position < RESERVED_JOBS ? RANK.reserved : rankByType(job),
      })),
    )
    .sort((a, b) => a.rank - b.rank || a.position - b.position)
    .map(({ job }) => job);
}
