import { parseWritten } from "../../../core/contracts/config/index.ts";
import { Alarms, type Episode } from "../../helpers/alarms.ts";
import { AttachedCluster } from "./attached.ts";
import { HOUR, MINUTE, SeasonCluster } from "./cluster.ts";
import { watchData } from "./database.ts";
import { startDevelopers } from "./developers.ts";
import { FAULTS, type Fault, publishImages, watchVerdicts } from "./faults.ts";
import { Functions } from "./functions.ts";
import { falseAlarms, unreportedHarms } from "./harm.ts";
import { wrongMessages } from "./messages.ts";
import { startOwner } from "./owner.ts";
import { Repairs } from "./repairs.ts";
import { startStandIns } from "./stand-ins.ts";
import { resourcesOf } from "./template.ts";
import { growing, watchAges, watchRestarts, watchStocks } from "./wear.ts";

interface SeasonOptions {
  readonly days: number;
  /** @default true: scheduled runs are skipped while nothing happens */
  readonly skips?: boolean;
  /** Decides the times of the faults. @default 1 */
  readonly seed?: number;
  readonly faults?: Readonly<Record<string, Fault>>;
  /** Gets the cluster before it is deployed. */
  readonly prepare?: (world: SeasonCluster) => void;
}

/**
 * Plays the life of a cluster from its owner's file. It ends early when a person is needed.
 * @returns the figures, every breach of each invariant, and what has happened.
 */
export async function playSeason(written: object, options: SeasonOptions) {
  const { days, skips = true, seed = 1, faults = FAULTS, prepare } = options;
  const config = parseWritten(written, "the file");
  const resources = resourcesOf(config);
  const alarms = new Alarms(config.name, resources("CloudWatch::Alarm"), days * 1_440 + 1);
  const world = config.cluster ? new SeasonCluster(written) : new AttachedCluster(written);
  const functions = new Functions(world, alarms, skips);
  const breaches = new Map<string, string[]>();
  const broken = (invariant: string, how: string) => {
    const day = Math.floor(world.minute / 1_440);
    breaches.set(invariant, [...(breaches.get(invariant) ?? []), `day ${day}: ${how}`]);
  };
  prepare?.(world);
  startStandIns(world);
  await world.deploy();
  watchData(world);
  startOwner(world);
  startDevelopers(world, functions);
  if (config.cluster) publishImages(world);
  const repairs = new Repairs(world, functions, alarms, faults, seed);
  const oldest = watchAges(world, broken);
  const restarts = watchRestarts(world, (id) => repairs.faultOf(id), broken);
  watchVerdicts(world, broken);
  const stocks = watchStocks(world);

  while (world.minute < days * 1_440 && !repairs.needsPerson)
    await world.clock.advance(Math.min(HOUR, (days * 1_440 - world.minute) * MINUTE));

  const raised = alarms.episodes(world.minute);
  const mails = world.aws.mails
    .filter(({ to }) => to === world.config.alarms.emails[0])
    .map(({ at, text }) => ({
      minute: world.minuteOf(at),
      text: text.trim().replace(/\n+/g, " | "),
    }));
  for (const { minute, text } of mails) world.tell(`notification: ${text}`, minute);
  const harms = repairs.harms.episodes;
  const needless = falseAlarms(raised, harms);
  const describe = ({ name, from, to }: Episode) => `${name}, for ${to - from} minutes`;
  for (const each of raised)
    world.tell(`${needless.includes(each) ? "false " : ""}alarm: ${describe(each)}`, each.from);
  for (const each of harms)
    if (each.to - each.from >= 5) world.tell(`harm: ${describe(each)}`, each.from);
  // Image Builder has no model, so its policy is judged.
  const keepsAllImages =
    resources("ImageBuilder::ImagePipeline").length > 0 &&
    resources("ImageBuilder::LifecyclePolicy").length === 0;
  const atEnd = {
    "no data is lost": world.lostData ? [world.lostData] : [],
    "no fault needs a person": repairs.needsPerson ? [repairs.needsPerson] : [],
    "no alarm fires for what Drover has handled alone": needless.map(describe),
    "every lasting harm raises an alarm": unreportedHarms(raised, harms).map(describe),
    "nothing keeps growing": [
      ...growing(stocks),
      ...(keepsAllImages ? ["images: none is ever deleted"] : []),
    ],
    "a message at the start and at the end of each fault that needs attention, and none otherwise":
      wrongMessages(mails, harms, world.minute),
    "no function fails": functions.failures,
    "Drover costs the servers no quorum": world.servers?.lostByDrover ?? [],
  };
  for (const [invariant, found] of Object.entries(atEnd))
    if (found.length > 0) breaches.set(invariant, found);
  const { played, skipped } = functions.scheduled;
  const figures = {
    days: Math.floor(world.minute / 1_440),
    neededPerson: repairs.needsPerson ? 1 : 0,
    falseAlarms: needless.length,
    notifications: mails.length,
    restarts: restarts.count,
    oldestMachineDays: oldest.days,
    alarms: raised.length,
    messages: mails.length + raised.length,
    lostData: world.lostData ? 1 : 0,
    faults: repairs.minutes.length,
    longestRepairMinutes: Math.max(0, ...repairs.minutes),
    skippedPercent: Math.round((100 * skipped) / (played + skipped)),
    counts: Object.fromEntries([...stocks].map(([name, counts]) => [name, counts.at(-1)])),
  };
  return {
    figures,
    breaches,
    story: world.story.toSorted((a, b) => a.slice(0, 13).localeCompare(b.slice(0, 13))),
    world,
  };
}
