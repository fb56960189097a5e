import type { EC2Client } from "@aws-sdk/client-ec2";
import type { VolumeBackup } from "../../cluster/ports/aws.ts";
import { DEPLOYMENT_TAG } from "../../contracts/names.ts";
import { KEPT_VOLUME_TAGS } from "../../contracts/stored/local-data.ts";
import { listSnapshots } from "./final-snapshots.ts";

/**
 * The completed backups of a deployment's kept volumes, the oldest first. AWS Backup gives a snapshot the tags of its volume.
 * @param only the `keptVolumeKey` of one volume. @default all, also former volumes
 */
export async function listVolumeBackups(
  client: EC2Client,
  deployment: string,
  only?: string,
): Promise<VolumeBackup[]> {
  const tags = { [DEPLOYMENT_TAG]: deployment, ...(only && { [KEPT_VOLUME_TAGS.key]: only }) };
  return (await listSnapshots(client, tags))
    .flatMap(({ SnapshotId: id = "", VolumeId: volumeId = "", StartTime: at, State, Tags }) => {
      const tag = (name: string): string | undefined =>
        Tags?.find(({ Key }) => Key === name)?.Value;
      const key = tag(KEPT_VOLUME_TAGS.key);
      return key && at && State === "completed"
        ? { id, volumeId, at, key, group: tag("Name") }
        : [];
    })
    .sort((a, b) => a.at.getTime() - b.at.getTime());
}
