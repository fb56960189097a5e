import { beforeAll, describe, expect, it } from "vitest";
import { EVENTS, type EventKind } from "../../core/contracts/events/events.ts";
import { replayEntry, UNKNOWN_REPLAYS_GO_TO } from "../../core/contracts/events/replay.ts";
import { CORE_FUNCTIONS, type CoreFunction } from "../../core/contracts/functions.ts";
import { FIXTURE_EVENTS, sampleEvent } from "../helpers/samples.ts";
import { readSettings } from "./settings.ts";
import { type DeployedRule, matches, rulesOf } from "./world/world.ts";

const TERMINATE = sampleEvent("terminate-lifecycle-action");

/** On the account's default bus. */
let live: DeployedRule[];
/** On Drover's bus. */
let own: DeployedRule[];

beforeAll(async () => {
  live = await rulesOf("default");
  own = await rulesOf(readSettings().bus);
});

describe.each(FIXTURE_EVENTS)("the documented event $name", ({ name, trigger, resembles }) => {
  const event = sampleEvent(name);

  it("leads from the default bus, as it is, to what it starts", async () => {
    const queue = queueOf(startedBy(trigger) ?? "sweep");
    expect(await targets(live, event)).toEqual(trigger ? [queue] : []);
    expect(await targets(own, event)).toEqual([]);
  });

  it("leads from Drover's bus, when wrapped, to who has to say what it is", async () => {
    const queue = queueOf(startedBy(trigger ?? resembles) ?? UNKNOWN_REPLAYS_GO_TO);
    expect(await targets(own, wrapped(event))).toEqual([queue]);
    expect(await targets(live, wrapped(event))).toEqual([]);
  });
});

/** Where the rules lead of which EventBridge says that they would match. */
async function targets(rules: readonly DeployedRule[], event: object) {
  const answers = await Promise.all(rules.map(({ pattern }) => matches(pattern, event)));
  return rules.filter((_, index) => answers[index]).flatMap(leadsTo);
}

function leadsTo({ targets }: DeployedRule) {
  return targets.map((arn) => arn.split(":").at(-1));
}

function startedBy(trigger: EventKind | undefined): CoreFunction | undefined {
  return trigger && CORE_FUNCTIONS.find((name) => name === EVENTS[trigger].starts);
}

function queueOf(name: CoreFunction): string | undefined {
  return new URL(readSettings().queues[name].queueUrl).pathname.split("/").at(-1);
}

/** The event as it arrives on Drover's bus. */
function wrapped(event: object): object {
  const { Source, DetailType, Detail } = replayEntry(event, readSettings().bus);
  return { ...TERMINATE, source: Source, "detail-type": DetailType, detail: JSON.parse(Detail) };
}
