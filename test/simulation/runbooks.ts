import * as fc from "fast-check";
import type { NodeAction } from "../../core/contracts/config/groups.ts";
import { ask } from "../helpers/runbooks.ts";
import { GROUP } from "../helpers/scenario.ts";
import { type Happening, toAny, toServing } from "./operations.ts";
import type { World } from "./world.ts";

export const request = fc.record({
  runbook: fc.constantFrom("Cordon Nodes", "Drain Nodes", "Replace Nodes", "Release Nodes"),
  /** Seconds since the request before. */
  after: fc.oneof(fc.integer({ min: 1, max: 20 }), fc.integer({ min: 21, max: 400 })),
  lasts: fc.integer({ min: 600, max: 1_800 }),
  accepts: fc.constantFrom(0, 0, 0, 1, 3),
});

interface Request {
  readonly runbook: string;
  readonly lasts?: number;
  /** For how many of the jobs it accepts downtime. */
  readonly accepts?: number;
}

/** What operators ask Drover to do with nodes. */
export const RUNBOOK_OPERATIONS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "one request": request.chain((each) => toAny((world, id) => askFor(world, id, each))),
  "requests for one node": fc.array(request, { minLength: 2, maxLength: 4 }).chain((requests) =>
    toServing((world, id) => {
      let seconds = 0;
      for (const each of requests) {
        world.later(seconds, () => world.tell(askFor(world, id, each)));
        seconds += each.after;
      }
      return undefined;
    }),
  ),
  roll: fc
    .record({ settles: fc.integer({ min: 10, max: 600 }), accepts: fc.constantFrom(0, 0, 3) })
    .map(
      ({ settles, accepts }): Happening =>
        (world) => {
          const accepted = allow(world, world.members(), "replace", accepts);
          const detail = { group: GROUP, instances: "all", settle: `${settles}s`, ...accepted };
          ask(world, "Roll Group", detail);
          return `an operator asks for Roll Group: ${JSON.stringify(detail)}`;
        },
    ),
};

const ACTION_OF: Readonly<Record<string, NodeAction>> = {
  "Cordon Nodes": "cordon",
  "Drain Nodes": "drain",
  "Replace Nodes": "replace",
};

/** Asks for a runbook on one node. @returns that, as a sentence. */
export function askFor(
  world: World,
  id: string,
  { runbook, lasts = 600, accepts = 0 }: Request,
): string {
  const detail = { nodes: [id] };
  const action = ACTION_OF[runbook];
  if (!action) world.touched.add(id);
  else Object.assign(detail, allow(world, [id], action, action === "cordon" ? 0 : accepts));
  if (runbook === "Cordon Nodes" || runbook === "Drain Nodes") {
    Object.assign(detail, { for: `${lasts}s` });
    world.later(lasts, () => undefined);
  }
  world.asked.set(ask(world, runbook, detail), { id, allocations: world.running(id) });
  return `an operator asks for ${runbook}: ${JSON.stringify(detail)}`;
}

/** Notes that an action on nodes is allowed, and so many of the jobs may be harmed. @returns what the request says of that. */
function allow(world: World, ids: readonly string[], action: NodeAction, jobs: number): object {
  const acceptDataLoss = world.setting.jobs.slice(0, jobs).map(({ id }) => id);
  for (const id of ids) {
    world.giveChoice(id, action);
    for (const job of acceptDataLoss) world.accepted.add(`${id} ${job}`);
  }
  return jobs > 0 ? { acceptDataLoss } : {};
}
