import { FUNCTIONS, type FunctionName } from "../functions.ts";
import type { ClusterConfig } from "./cluster.ts";

/** A function's memory. The maximum is the quota of a new account. */
export const MEGABYTES = { usual: 512, max: 3_008 } as const;

interface Sized {
  readonly functions: { readonly memoryMegabytes?: number | undefined };
  readonly cluster?: ClusterConfig | undefined;
}

/** A function's memory in MB. The configuration of an attached cluster has no sizes, so its functions get the usual memory. */
export function memoryOf(name: FunctionName, { functions, cluster }: Sized): number {
  const nodes = (cluster?.pools ?? []).reduce((sum, { maxSize }) => sum + maxSize, 0);
  const needed = Math.ceil(FUNCTIONS[name].megabytesPerNode * nodes);
  // The copy drops the non-enumerable default of infra/read-config.ts.
  const { memoryMegabytes } = { ...functions };
  return memoryMegabytes ?? Math.min(MEGABYTES.max, Math.max(MEGABYTES.usual, needed));
}
