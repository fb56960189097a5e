import type { ClientDisks, ConsulCheck, NomadNode } from "../../core/cluster/ports/cluster.ts";
import { groupName } from "../../core/contracts/config/cluster.ts";
import {
  allKeptVolumes,
  backupsOf,
  type Volume,
  volumePath,
} from "../../core/contracts/config/volumes.ts";
import { GroupName, type InstanceId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import type { VolumeReport } from "../../core/contracts/stored/kept-volumes.ts";
import { encodeMount } from "../../core/contracts/stored/local-data.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { hasFailed, reachedLimit, volumeFaultsOf } from "../../core/health/kept-volumes.ts";
import { type Faults, VOLUME_METRICS } from "./faults.ts";
import { unhealthy } from "./health.ts";
import type { SweepPorts } from "./ports.ts";
import { type Finding, isReady, type Survey } from "./survey.ts";
import type { TryCall } from "./sweeper.ts";

/**
 * Reads the usage, the mount and the backups of each kept volume, and raises the alarms for its faults.
 * @returns the reports for the views and the next sweep, and the findings for heal-node.
 */
export async function checkKeptVolumes(
  survey: Survey,
  before: readonly VolumeReport[],
  faults: Faults,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<{ readonly reports: VolumeReport[]; readonly findings: Finding[] }> {
  const { config, at } = survey;
  const pools = Map.groupBy(allKeptVolumes(config), ({ pool }) => pool.name);
  const reads = [...pools].flatMap(([pool, volumes]) => {
    const group = GroupName.parse(groupName(config.name, pool));
    const hostRead = readHost(survey, group, ports, tryCall);
    return volumes.map(async ({ volume, key }): Promise<VolumeReport> => {
      const { name, gigabytes } = volume;
      const stored = before.find((each) => each.pool === pool && each.name === name);
      const last = { ...(stored && withKey(stored, key, at)), group, pool, name, key, gigabytes };
      const [host, backups] = await Promise.all([
        hostRead,
        readBackups(volume, last, ports, tryCall),
      ]);
      return { ...(host ? withHost(last, volume, host, at) : last), backups };
    });
  });
  const reports = await Promise.all(reads);
  for (const report of reports) {
    const { group, pool, name } = report;
    for (const { finding, title, why, command, reportAt = at } of volumeFaultsOf(report, at)) {
      if (reportAt > at) continue;
      ports.metrics.count(VOLUME_METRICS[finding]);
      faults.add({ finding, group, subject: `${pool}/${name}`, why: `${title}: ${why}`, command });
    }
  }
  const findings = reports.flatMap(({ instanceId, failedSince, name }) =>
    instanceId && failedSince ? unhealthy(survey, [instanceId, { failedVolumes: [name] }]) : [],
  );
  return { reports, findings };
}

/** A restore, or its undoing, gives the volume another key. The instance keeps the disk that it has. */
function withKey(stored: VolumeReport, key: string, now: Date): VolumeReport {
  if (stored.key === key) return stored;
  const { former = { key: stored.key, since: now }, instanceId } = stored;
  return {
    ...stored,
    backups: undefined,
    former: instanceId && former.key !== key ? former : undefined,
  };
}

/** A pool's instance in service, if it has one. What could not be read is missing. */
interface Host {
  readonly instanceId?: InstanceId;
  /** Only a node that is ready. */
  readonly node?: NomadNode | undefined;
  readonly disks?: ClientDisks | undefined;
  readonly checks?: readonly ConsulCheck[] | undefined;
}

/** @returns undefined if it is not known which instance has the volumes. */
async function readHost(
  { members, nodes, entries }: Survey,
  group: GroupName,
  { nomad, consul }: SweepPorts,
  tryCall: TryCall,
): Promise<Host | undefined> {
  if (!members || !nodes) return undefined;
  const { instanceId } =
    [...members.values()].find(
      (each) => each.group === group && isInService(each) && nodes.has(each.instanceId),
    ) ?? {};
  if (!instanceId) return {};
  const { id } = nodes.get(instanceId)?.find(isReady) ?? {};
  const source = `the kept volumes of ${group}`;
  const [node, disks, checks] = await Promise.all([
    id && tryCall(source, () => nomad.node(id)),
    id && tryCall(source, () => nomad.disk(id)),
    entries && consul && tryCall(source, () => consul.checks(instanceId)),
  ]);
  return { instanceId, node, disks, checks };
}

/** The usage belongs to the disk, and so outlasts a replacement. All else belongs to the instance. */
function withHost(
  last: VolumeReport,
  volume: Volume,
  { instanceId, node, disks, checks }: Host,
  now: Date,
): VolumeReport {
  const known: Partial<VolumeReport> = last.instanceId === instanceId ? last : {};
  // A node that is older than an edit of the volume has not mounted it.
  const hasVolume = [
    encodeMount("host-volume", volume.name),
    encodeMount("host-path", volumePath(volume)),
  ].every((mount) => node?.keptMounts?.includes(mount));
  const usage = disks?.mounts.get(volumePath(volume));
  const isFailed = checks ? hasFailed(volume, checks) : known.failedSince;
  return {
    ...last,
    instanceId,
    former: known.former,
    ...(usage && { usage, reachedPercent: reachedLimit(usage, last.reachedPercent) }),
    unreadSince: usage ? undefined : (known.unreadSince ?? (hasVolume ? now : undefined)),
    failedSince: isFailed ? (known.failedSince ?? now) : undefined,
    isHidden: node ? hasVolume && !node.staticVolumes?.includes(volume.name) : known.isHidden,
  };
}

/** EC2 can't be asked for only the newest snapshot, and a volume has hundreds. */
const BACKUPS_READ_SECONDS = 900;

async function readBackups(
  volume: Volume,
  { key, backups }: VolumeReport,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<VolumeReport["backups"]> {
  const { days, hours: everyHours } = backupsOf(volume);
  if (days === 0) return undefined;
  const readAt = ports.clock.now();
  const last = backups?.everyHours === everyHours ? backups : undefined;
  if (last && secondsBetween(last.readAt, readAt) < BACKUPS_READ_SECONDS) return last;
  const found = await tryCall(`the backups of ${volume.name}`, () => ports.backupsOf(key));
  if (!found) return last;
  return {
    everyHours,
    expectedSince: last?.expectedSince ?? readAt,
    readAt,
    newestAt: found.at(-1)?.at,
  };
}
