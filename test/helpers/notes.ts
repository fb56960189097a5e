import type { Stage } from "../scenarios/what-drover-may-do/stages.ts";

export const NOTES = { dockerVolumes: ["/srv/notes:/notes"] };
export const GIVEN_UP = { meta: { drover_leave_data: "true" } };

/** Starts the job `notes` on the stage's node, and a second replica on another. */
export async function placeReplicas(stage: Stage, job: object = {}): Promise<void> {
  const { nomad, clock } = stage;
  await stage.place({ ...NOTES, ...job });
  nomad.writes.setEligibility(stage.node, false);
  nomad.scaleJob(nomad.job("notes"), 2);
  await clock.advance(2);
  nomad.writes.setEligibility(stage.node, true);
  await clock.advance(120);
}

/**
 * The host hangs, and fails EC2's status check just when healing decides about it. So healing does not
 * keep it for its data, and acts before Auto Scaling does.
 */
export async function failHost({ aws, cluster, clock, node, id }: Stage): Promise<void> {
  await cluster.hang(id, "lasting");
  await clock.advance(9 * 60);
  aws.ec2.impair(id, "instance");
  await clock.until(() => !node.eligible, 240);
  aws.ec2.recover(id);
}

/** Fills the node's disk, and gives its data up when the mail asks for that. */
export async function giveUpFullNode(stage: Stage): Promise<void> {
  stage.nomad.setDiskUsed(stage.node.id, 99);
  await stage.clock.until(() => mailsWith(stage, "--accept-data-loss").length > 0, 1_500);
  stage.ask("Replace Nodes", { nodes: [stage.id], acceptDataLoss: ["notes"] });
}

/** Waits for the instance's end, and two minutes more. @returns whether it has ended within that time. */
export async function endsWithin(stage: Stage, minutes: number): Promise<boolean> {
  for (let seconds = 0; seconds < minutes * 60 && !stage.hasEnded(); seconds += 10)
    await stage.clock.advance(10);
  const hasEnded = stage.hasEnded();
  await stage.clock.advance(120);
  return hasEnded;
}

/** Whether the owner can still get the instance's files: from the instance, from a snapshot, or from Recycle Bin. */
export function hasFiles(stage: Stage): boolean {
  const { snapshots, volumes } = stage.aws.ec2;
  const hasSnapshot = snapshots.of(stage.id).some(({ State }) => State === "completed");
  return !stage.hasEnded() || hasSnapshot || volumes.isRetained(stage.id);
}

/** The mails that contain a text, with their lines joined. */
export function mailsWith({ aws }: Stage, part: string): string[] {
  return aws.mails.map(({ text }) => text.replace(/\s+/g, " ")).filter((it) => it.includes(part));
}
