import { SERVICES, type Side, type Story, Twin } from "./cluster.ts";
import { chanceOf, INCIDENTS, RETIREMENT_SECONDS, SINGLE_INCIDENTS } from "./stories.ts";

export interface Run {
  /** What ran on each node before the incident. */
  readonly layout: string;
  /** The seconds for which each service was down. One that never returns is down until the story's end. */
  readonly down: Readonly<Record<string, number>>;
  /** Lost batch runs, failed invocations, unfinished rolls, and lost data: 1 if a complete snapshot or a volume in Recycle Bin is left, otherwise 2. */
  readonly losses: Readonly<Record<string, number>>;
  /** The seconds for which a target of the load balancer has lacked its ingress. */
  readonly withoutIngress: number;
  /** The seconds from the incident to each termination. */
  readonly terminations: readonly number[];
}

/** @param luck seeds Nomad's choices from the incident on. Until then all sides are the same. */
export async function play(story: Story, side: Side, luck = 0, isTraced = false): Promise<Run> {
  const world = new Twin(story, side);
  const { clock, nomad, aws } = world;
  await clock.advance(120);
  world.startServices();
  const unfinished = startBatchRuns(world);
  await clock.advance(420 + story.at);
  const start = clock.now().getTime();
  const seconds = () => Math.round((clock.now().getTime() - start) / 1_000);
  const layout = world
    .inService()
    .map((id) => world.running(id).map(({ job }) => job.id))
    .join(" | ");
  const dataHost = world.hostOf("db");
  if (SERVICES.some((job) => !world.hostOf(job))) throw new Error(`not started: ${layout}`);
  const terminations: number[] = [];
  aws.ec2.onStateChange(({ state }) => state === "shutting-down" && terminations.push(seconds()));
  const printTrace = isTraced ? trace(world, start, layout) : undefined;
  nomad.state.chance = chanceOf(1_000 * story.seed + luck);

  if (world.network) world.network.milliseconds.nomad = story.nomadMs;

  const incident = INCIDENTS[story.incident] ?? SINGLE_INCIDENTS[story.incident];
  const result = incident(world, world.hostOf(story.hits));
  const repairs = [result].flat(2).filter((each) => typeof each === "function");
  for (const repair of repairs) clock.in(story.lasts, repair);
  let busyUntil = repairs.length > 0 ? story.lasts : 0;
  if (story.incident === "retirement") busyUntil = RETIREMENT_SECONDS;

  const down = Object.fromEntries(SERVICES.map((job) => [job, 0]));
  let capacityBack = 0;
  const end = /refresh|^roll$/.test(story.incident) ? 7_200 : Math.max(4_800, story.lasts + 2_100);
  const isOver = () =>
    seconds() > busyUntil + 330 &&
    !world.isRolling() &&
    aws.ec2.list().filter(({ id }) => world.isUp(id)).length === world.group.desiredCapacity &&
    ![...unfinished].some((job) => world.answering(job).length > 0);
  while (seconds() < end && !isOver()) {
    await clock.advance(3);
    for (const job of SERVICES) if (world.answering(job).length === 0) down[job] += 3;
    if (world.working().length < world.group.desiredCapacity) capacityBack = seconds();
    const isDown = SERVICES.some(
      (job) => (job !== "db" || world.isUp(dataHost)) && world.answering(job).length === 0,
    );
    busyUntil = Math.max(busyUntil, isDown ? seconds() : capacityBack);
  }
  if (!world.isUp(dataHost)) down.db += end - seconds();
  printTrace?.();

  const { snapshots, volumes } = aws.ec2;
  const hasSnapshot = snapshots.of(dataHost).some(({ State }) => State === "completed");
  const withoutHost = hasSnapshot || volumes.isRetained(dataHost) ? 1 : 2;
  const losses = {
    "batch runs": unfinished.size,
    "db data": world.isUp(dataHost) ? 0 : withoutHost,
    "queue data": nomad.disksLeftBehind().length > 0 ? 2 : 0,
    invocations: world.errors.length,
    "unfinished rolls": Number(world.isRolling()),
  };
  const withoutIngress = world.loadBalancer?.secondsWithoutIngress ?? 0;
  return { layout, down, losses, withoutIngress, terminations };
}

/** @returns the runs that have not completed, kept up to date. */
function startBatchRuns({ nomad, clock, story }: Twin): ReadonlySet<string> {
  const unfinished = new Set<string>();
  nomad.onAllocationChange(({ job, clientStatus, desiredStatus }) => {
    if (clientStatus === "complete" && desiredStatus === "run") unfinished.delete(job.id);
  });
  for (let n = 0; n < 2 * story.nodes; n++) {
    const run = { id: `run-${n}`, type: "batch", memoryMb: 130, runsSeconds: n % 3 ? 600 : 1_500 };
    unfinished.add(run.id);
    clock.in(120 + 15 * n, () => nomad.registerJob(run));
  }
  return unfinished;
}

function trace({ nomad, aws, clock, table }: Twin, start: number, layout: string): () => void {
  const lines = [];
  const note = (text: string, at = clock.now()) =>
    lines.push([(+new Date(at) - start) / 1_000, text]);
  nomad.onAllocationChange((it) =>
    note(`${it.job.id}[${it.number}] ${it.nodeName} ${it.desiredStatus}/${it.clientStatus}`),
  );
  aws.ec2.onStateChange(({ id, state, privateIpAddress }) =>
    note(`${id} ${privateIpAddress} ${state}`),
  );
  return () => {
    for (const { pk, text, at } of table.items()) if (text) note(`DROVER ${pk} ${text}`, at);
    for (const { text, at } of aws.mails) note(`MAIL ${text}`, at);
    console.error(layout);
    for (const [at, text] of lines.sort(([a], [b]) => a - b)) console.error(Math.round(at), text);
  };
}
