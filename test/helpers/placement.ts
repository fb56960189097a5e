import type { JobInput } from "../../local/nomad/job.ts";

/** Starts a job on this instance, without giving the job a constraint. */
export async function startOn(world, instance: string, job: JobInput): Promise<void> {
  const { nomad, clock } = world;
  const others = [...nomad.state.nodes.values()].filter(
    ({ id, eligible }) => eligible && id !== world.nodeId(instance),
  );
  for (const node of others) nomad.state.updateNode(node, { eligible: false });
  nomad.registerJob(job);
  await clock.advance(5);
  for (const node of others) nomad.state.updateNode(node, { eligible: true });
}
