import type { ModelJob } from "./job.ts";

/** What a running allocation uses: a quarter of its CPU, and half of its memory unless it runs out of memory. */
export function usageOf({ cpu, memoryMb, crash }: ModelJob): { cpu: number; memoryMb: number } {
  return { cpu: cpu / 4, memoryMb: memoryMb * (crash?.isOutOfMemory ? 0.93 : 0.5) };
}
