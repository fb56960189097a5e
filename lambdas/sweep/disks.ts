import type { InstanceId } from "../../core/contracts/ids.ts";
import { lifecycleOf } from "../../core/contracts/lifecycle.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { isFull } from "../../core/health/signs.ts";
import type { SweepPorts } from "./ports.ts";
import { isReady, type Survey } from "./survey.ts";
import { rotatingSlice, type TryCall } from "./sweeper.ts";

/** Nomad's node list has no disk usage, so each client has to be asked. In larger clusters, each sweep asks a rotating subset. */
const SAMPLE_SIZE = { min: 10, max: 25 };
/** Within those limits, every client is asked once in this many sweeps. */
const SWEEPS_PER_ROUND = 10;
const CONCURRENCY = 5;
/** Slow clients must not delay the sweep's other findings. */
const MAX_SECONDS = 2;

/** The in-service instances whose disk is full, among this sweep's sample. */
export async function findFullDisks(
  { members, nodes }: Pick<Survey, "members" | "nodes">,
  { nomad, clock }: Pick<SweepPorts, "nomad" | "clock">,
  tryCall: TryCall,
): Promise<InstanceId[]> {
  const serving = [...(nodes ?? [])].flatMap(([id, all]) =>
    lifecycleOf(members?.get(id)?.lifecycleState).stage === "in-service" ? all.filter(isReady) : [],
  );
  const share = Math.max(SAMPLE_SIZE.min, Math.ceil(serving.length / SWEEPS_PER_ROUND));
  const sample = [...rotatingSlice(serving, Math.min(share, SAMPLE_SIZE.max), clock.now())];
  const until = addSeconds(clock.now(), MAX_SECONDS);
  const full: InstanceId[] = [];
  async function readDisks(): Promise<void> {
    for (let node = sample.pop(); node && clock.now() < until; node = sample.pop()) {
      const disk = await nomad.disk(node.id);
      if (disk && isFull(disk)) full.push(node.instanceId);
    }
  }
  if (sample.length > 0) {
    await tryCall("the disks of Nomad's clients", () =>
      Promise.all(Array.from({ length: CONCURRENCY }, readDisks)),
    );
  }
  return full;
}
