import { FUNCTIONS, type FunctionName } from "../functions.ts";
import type { ClusterConfig } from "./cluster.ts";

/** A function's memory. The maximum is the quota of a new account. */
export const MEGABYTES = { usual: 512, max: 3_008 } as const;
/** Lambda allots processor time in proportion to memory, and that runs out first: see `npm run bench -- size`. */
const MEGABYTES_PER_NODE = 5;

interface Sized {
  readonly functions: { readonly memoryMegabytes?: number | undefined };
  readonly cluster?: ClusterConfig | undefined;
}

/** A function's memory in MB. The configuration of an attached cluster has no sizes, so its functions get the usual memory. */
export function memoryOf(name: FunctionName, { functions, cluster }: Sized): number {
  const pools = (FUNCTIONS[name].readsAllNodes && cluster?.pools) || [];
  const needed = MEGABYTES_PER_NODE * pools.reduce((sum, { maxSize }) => sum + maxSize, 0);
  // The copy drops the non-enumerable default of infra/read-config.ts.
  const { memoryMegabytes } = { ...functions };
  return memoryMegabytes ?? Math.min(MEGABYTES.max, Math.max(MEGABYTES.usual, needed));
}
