import { type BlockedEvaluation, nodePoolOf } from "../../core/cluster/picture.ts";

/** So many jobs of each node pool come before all others, so that no other pool's services keep it from growing. */
const RESERVED_JOBS = 10;

/**
 * The order in which a pass examines waiting jobs: services before batch jobs, and the node pools in turns.
 * @param waiting the longest wait first.
 */
export function inFairOrder<Waiting extends { readonly evaluation: BlockedEvaluation }>(
  waiting: readonly Waiting[],
): Waiting[] {
  const kindOf = ({ evaluation }: Waiting): number => (evaluation.isBatch ? 2 : 1);
  const servicesFirst = waiting.toSorted((a, b) => kindOf(a) - kindOf(b));
  return [...Map.groupBy(servicesFirst, ({ evaluation }) => nodePoolOf(evaluation)).values()]
    .flatMap((ofPool) =>
      ofPool.map((each, turn) => ({ each, turn, rank: turn < RESERVED_JOBS ? 0 : kindOf(each) })),
    )
    .sort((a, b) => a.rank - b.rank || a.turn - b.turn)
    .map(({ each }) => each);
}
