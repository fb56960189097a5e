import * as fc from "fast-check";
import { plusSeconds } from "../../local/clock.ts";
import type { JobInput } from "../../local/nomad/job.ts";
import { failReads } from "./faults.ts";
import { maintenanceCode } from "./maintenance.ts";
import { type Happening, interruptSpot, recommendRebalance, toServing } from "./operations.ts";
import { askFor, request } from "./runbooks.ts";
import { MAX_AGE_DAYS } from "./setting.ts";
import type { World } from "./world.ts";

/** Something that happens to a given instance. It returns what, or undefined if it can't happen now. */
type ToInstance = (world: World, id: string) => string | undefined;

const seconds = (min: number, max: number) => fc.integer({ min, max });

const asked = request.map<ToInstance>((each) => (world, id) => askFor(world, id, each));

const scheduled = fc.tuple(maintenanceCode, seconds(300, 1_800)).map<ToInstance>(
  ([code, within]) =>
    (world, id) =>
      world.maintenance.schedule(id, code, within),
);

const withdrawn = fc.oneof(
  fc.constant<ToInstance>((world, id) => world.maintenance.cancel(id)),
  seconds(600, 1_800).map<ToInstance>((by) => (world, id) => world.maintenance.postpone(id, by)),
);

const rebalanced = fc.constant<ToInstance>((world, id) => {
  if (!world.setting.spot) return undefined;
  recommendRebalance(world, id);
  return `EC2 recommends to replace ${id}`;
});

const aged = fc.constant<ToInstance>((world, id) => {
  if (!world.setting.patching) return undefined;
  const launchedAt = plusSeconds(world.clock.now(), -(MAX_AGE_DAYS + 1) * 86_400);
  Object.assign(world.cluster.aws.ec2.get(id), { launchedAt });
  world.giveChoice(id, "replace");
  // It now counts as launched before the request of each running roll, so what that accepts holds for it, too.
  for (const { asked } of world.unfinishedRuns()) {
    if (asked?.instances !== "all") continue;
    for (const job of (asked.acceptDataLoss ?? []) as string[]) world.accepted.add(`${id} ${job}`);
  }
  return `${id} turns out to be too old`;
});

const modeChanged = fc
  .tuple(fc.constantFrom("observe", "observe", "pause"), seconds(60, 600))
  .map<ToInstance>(([mode, lasts]) => (world) => {
    world.turn(mode);
    world.later(lasts, () => world.turn("act"));
    return `an operator sets the mode ${mode} for ${lasts} s`;
  });

const unread = fc
  .tuple(fc.constantFrom("allocations", "job", "node", "[a-zA-Z]+"), seconds(5, 30))
  .map<ToInstance>(([call, lasts]) => (world) => {
    world.hasFault = true;
    world.later(lasts, failReads(world, call));
    return `calls of nomad.${call} fail for ${lasts} s`;
  });

/** Forced work begins on another node that runs the second replica of one of its services. */
const leaveNeighbour: ToInstance = (world, id) => {
  const pairs = world.running(id).filter(({ job }) => job.type === "service" && job.count === 2);
  const other = pairs
    .flatMap(({ job }) => (job.meta.drover_surge ? [] : world.cluster.nomad.serving(job.id)))
    .map(({ nodeId }) => world.instanceOf(nodeId))
    .find((each) => each && each !== id && world.isServing(each));
  if (!other || world.setting.spot) return other && interruptSpot(world, other);
  world.cluster.aws.autoScaling.terminateInstance(other, false);
  return `an operator has Auto Scaling replace ${other}`;
};

const outage = fc
  .constantFrom(["consul", "away"], ["consul", "no-leader"], ["vault", "away"], ["vault", "sealed"])
  .map<ToInstance>(([server, kind]) => (world) => {
    world.hasFault = true;
    world.later(80, world.fail(server, kind));
    return `${server}: ${kind}, for 80 s`;
  });

/** A reason for a voluntary drain. */
const voluntary = fc.oneof(
  fc
    .constantFrom("Drain Nodes", "Replace Nodes")
    .map<ToInstance>((runbook) => (world, id) => askFor(world, id, { runbook })),
  scheduled,
);

const soon = fc.oneof(seconds(0, 20), seconds(21, 400));

/** What seldom meets on one node by chance. */
export const COINCIDENCES: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "several reasons": inTurn(
    fc.array(fc.oneof(asked, scheduled, withdrawn, rebalanced, aged, modeChanged), {
      minLength: 2,
      maxLength: 4,
    }),
  ),
  "a request and maintenance": inTurn(
    fc.oneof(fc.tuple(asked, scheduled), fc.tuple(scheduled, asked)),
  ),
  "maintenance is withdrawn": inTurn(
    fc.oneof(fc.tuple(scheduled, withdrawn), fc.tuple(asked, scheduled, withdrawn)),
  ),
  "machines come of age": fc.tuple(aged, seconds(1, 3)).map(([age, count]) => (world) => {
    const ids = world.members().filter((id) => world.isServing(id));
    return ids
      .slice(0, count)
      .flatMap((id) => age(world, id) ?? [])
      .join("; ");
  }),
  "a drain during an outage": inTurn(fc.tuple(outage, voluntary), seconds(21, 60)),
  "between cordon and drain": upon(
    "cordon",
    fc.oneof(fc.constant(leaveNeighbour), outage, unread),
    () => 0,
  ),
  "forced work during a surge": seconds(2, 12).map((after) => (world) => {
    if (world.counts.has("single")) return undefined;
    const single = { id: "single", check: true, warmUpSeconds: 25, meta: { drover_surge: "true" } };
    submit(world, single);
    // Nomad spreads them, so that one of them meets the single replica.
    for (let n = 0; n < world.members().length / 2; n++)
      submit(world, { id: `pair-${n}`, count: 2, check: true, warmUpSeconds: 90 });
    world.later(180, () => {
      const id = world.instanceOf(world.cluster.nomad.serving("single")[0]?.nodeId ?? "") ?? "";
      happen(world, id, () => askFor(world, id, { runbook: "Replace Nodes" }));
      world.later(after, () => happen(world, id, leaveNeighbour));
    });
    return "a service with a surge and some with two replicas are submitted";
  }),
  "during a drain": seconds(0, 30).chain((after) =>
    upon("drain", fc.oneof(modeChanged, modeChanged, withdrawn, unread), () => after),
  ),
  "at a drain's timeout": upon("drain", unread, ({ setting }) => setting.drainTimeoutSeconds - 5),
};

/** These happen to one instance, one after the other. */
function inTurn(steps: fc.Arbitrary<readonly ToInstance[]>, pause = soon): fc.Arbitrary<Happening> {
  return fc.tuple(steps, fc.array(pause, { minLength: 4, maxLength: 4 })).chain(([all, pauses]) =>
    toServing((world, id) => {
      let at = 0;
      for (const [n, step] of all.entries()) {
        world.later(at, () => happen(world, id, step));
        at += pauses[n] ?? 0;
      }
      return undefined;
    }),
  );
}

/** A node gets a reason for a voluntary drain, and something happens a while after its cordon or drain has begun. */
function upon(
  stage: "cordon" | "drain",
  step: fc.Arbitrary<ToInstance>,
  afterSeconds: (world: World) => number,
): fc.Arbitrary<Happening> {
  return fc.tuple(voluntary, step).chain(([reason, then]) =>
    toServing((world, id) => {
      const end = world.cluster.nomad.onChange((change) => {
        if (change.kind !== "node" || change.node !== world.findNode(id)) return;
        if (stage === "drain" ? !change.node.drain : change.node.eligible) return;
        end();
        world.later(afterSeconds(world), () => happen(world, id, then));
      });
      return reason(world, id);
    }),
  );
}

function submit(world: World, job: JobInput): void {
  world.changeJob(job.id);
  world.counts.set(job.id, world.cluster.nomad.registerJob(job).count);
}

function happen(world: World, id: string, step: ToInstance): void {
  const text = world.isServing(id) && world.runs(id) && step(world, id);
  if (text) world.tell(text);
}
