import type { JobInput } from "../../local/nomad/job.ts";

/** Starts a job on this instance, without giving the job a constraint. */
export function startOn(world, instance: string, job: JobInput): Promise<void> {
  return placeOn(world, instance, () => world.nomad.registerJob(job));
}

/** Has Nomad place on this instance whatever `act` makes it place within that time. */
export async function placeOn(world, instance: string, act: () => unknown, seconds = 5) {
  const { nomad, clock } = world;
  const others = [...nomad.state.nodes.values()].filter(
    ({ id, eligible }) => eligible && id !== world.nodeId(instance),
  );
  for (const node of others) nomad.state.updateNode(node, { eligible: false });
  act();
  await clock.advance(seconds);
  for (const node of others) nomad.state.updateNode(node, { eligible: true });
}
