import {
  CNI_PLUGINS_VERSION,
  PLATFORM_IMAGES,
  RELEASED_BY,
} from "../../../core/contracts/dates.ts";
import { PRODUCTS, TITLES } from "../../../core/contracts/stored/snapshots.ts";
import { addSeconds } from "../../../core/contracts/util/time.ts";
import type { Episode } from "../../helpers/alarms.ts";
import { DAY, type SeasonCluster } from "./cluster.ts";
import { DEVELOPMENT } from "./developers.ts";

// Harm is read from the models, and from nothing that Drover has stored or measured.

/** An alarm is false unless what it says has lasted this long. */
export const WORTH_AN_ALARM_MINUTES = 10;
/** A harm that lasts this long has to raise an alarm. */
export const LASTING_MINUTES = 30;

/** For each kind of harm, the alarms that tell of it. */
const TOLD_BY: Readonly<Record<string, RegExp>> = {
  service: /\/(service-down|job-waiting|platform-job-failing|ingress-down|group-short)$/,
  // No alarm makes up for it.
  data: /^$/,
  group: /\/group-short$/,
  "degraded servers": /\/servers-degraded$/,
  outage:
    /\/(servers-without-leader|servers-degraded|(nomad|consul|vault)-unavailable|sweep-source-unread|snapshot-too-old|(start|server)-held-up)$/,
  software: /\/software-too-old$/,
  "filling volume": /\/volume-filling$/,
  "full volume": /\/volume-full$/,
  backups: /\/volume-backup-too-old$/,
  image: /\/image-rejected$/,
};

/** What is wrong with the cluster now, each as `kind: subject`. */
export function harmsOf(world: SeasonCluster): string[] {
  const { nomad, servers, config } = world;
  const services = [...nomad.state.jobs.values()].filter(
    ({ type, id, namespace, count }) =>
      type === "service" &&
      namespace !== DEVELOPMENT &&
      nomad.serving(id, namespace).length < count,
  );
  const pools = world.pools.filter(
    ({ name }) =>
      world.inService(name).filter((id) => works(world, id)).length <
      world.groupOf(name).desiredCapacity,
  );
  const rafts = Object.values(servers?.rafts ?? {});
  const isDegraded = rafts.some(
    (raft) => raft.voters.filter((id) => raft.isUp(id)).length < config.cluster.servers.count,
  );
  const isOutage = servers?.isSetUp === false || rafts.some(({ leader }) => !leader);
  return [
    ...(world.lostData ? [`data: ${world.lostData}`] : []),
    ...services.map(({ id }) => `service: ${id} lacks replicas`),
    ...pools.map(({ name }) => `group: ${name} lacks working nodes`),
    ...(isOutage ? ["outage: the servers don't serve"] : []),
    ...(isDegraded && !isOutage ? ["degraded servers: a server is missing"] : []),
  ];
}

/** When the oldest release that a cluster runs is a year old. Only a person upgrades it. */
export function softwareAgesAt({ config }: SeasonCluster): Date | undefined {
  const { platform, cluster } = config;
  if (!cluster) return undefined;
  const releases = [
    ...PRODUCTS.map((product) => `${TITLES[product]} ${cluster.software[product].version}`),
    `CNI plugins ${CNI_PLUGINS_VERSION}`,
    ...PLATFORM_IMAGES.flatMap(({ title, version, isUsed }) =>
      platform && isUsed(platform) ? `${title} ${version}` : [],
    ),
  ];
  const [oldest] = releases.flatMap((release) => RELEASED_BY[release] ?? []).sort();
  return addSeconds(new Date(oldest), 365 * DAY);
}

function works({ machines, nomad, config }: SeasonCluster, id: string): boolean {
  const machine = machines.find(id);
  return (
    (!config.consul || machine?.consul.runs) &&
    nomad.node(machine?.nomad.nodeId)?.status === "ready"
  );
}

/** Collects the times in which each harm has lasted. */
export class Harms {
  readonly episodes: Episode[] = [];
  readonly #latest = new Map<string, Episode>();

  /** @returns for how many minutes it has lasted. */
  see(name: string, minute: number): number {
    let episode = this.#latest.get(name);
    if (!episode || episode.to < minute) {
      episode = { name, from: minute, to: minute };
      this.#latest.set(name, episode);
      this.episodes.push(episode);
    }
    episode.to = minute + 1;
    return episode.to - episode.from;
  }
}

/** The alarms that have begun without a harm of their kind that was worth one. */
export function falseAlarms(alarms: readonly Episode[], harms: readonly Episode[]): Episode[] {
  const worthy = harms.filter(({ from, to }) => to - from >= WORTH_AN_ALARM_MINUTES);
  return alarms.filter(
    (alarm) => !worthy.some((harm) => tells(alarm, harm) && alarm.from >= harm.from),
  );
}

export function unreportedHarms(alarms: readonly Episode[], harms: readonly Episode[]): Episode[] {
  const lasting = harms.filter(({ from, to }) => to - from >= LASTING_MINUTES);
  return lasting.filter((harm) => !alarms.some((alarm) => tells(alarm, harm)));
}

function tells(alarm: Episode, harm: Episode): boolean {
  const [kind] = harm.name.split(":");
  return TOLD_BY[kind].test(alarm.name) && alarm.from <= harm.to && alarm.to > harm.from;
}
