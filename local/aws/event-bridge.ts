import {
  DescribeEventBusCommand,
  DescribeRuleCommand,
  ListRuleNamesByTargetCommand,
  ListRulesCommand,
  PutEventsCommand,
  type PutEventsRequestEntry,
  type PutEventsResultEntry,
} from "@aws-sdk/client-eventbridge";
import type { Cancel } from "../clock.ts";
import { Listeners } from "../listeners.ts";
import { type Announcement, type AwsContext, AwsError, arn } from "./context.ts";
import { type Api, operation } from "./operations.ts";
import type { Queue } from "./sqs.ts";

export const DEFAULT_BUS = "default";

interface Rule {
  readonly name: string;
  readonly pattern: unknown;
  /** The queues that get its events. */
  readonly targets: readonly Queue[];
  /** It exists, but leads no event anywhere. @default false */
  readonly disabled?: boolean;
  /**
   * Makes what they get of an event. @param field gives the value at a path such as `$.detail.id`.
   * @default the event as it is
   */
  readonly transform?: (field: (path: string) => unknown) => unknown;
}

/**
 * How AWS's own events arrive, on best effort: the delays in seconds of an event's deliveries. `[]`
 * loses it, `[0, 5]` delivers it twice.
 */
type Delivery = (event: BusEvent) => readonly number[];

/** Event buses, their rules and targets. */
export class EventBridgeModel {
  readonly #context: AwsContext;
  readonly #buses = new Map<string, Map<string, Rule>>([[DEFAULT_BUS, new Map()]]);
  readonly #policies = new Map<string, string | undefined>();
  readonly #events = new Listeners<[event: BusEvent, bus: string]>();
  /** Calls a listener with each event that reaches a bus. @returns a call that ends this. */
  readonly onEvent = this.#events.add;
  /** Replace it to lose, delay or double AWS's events. */
  delivery: Delivery = () => [0];

  constructor(context: AwsContext) {
    this.#context = context;
  }

  createBus(name: string): void {
    this.#buses.getOrInsert(name, new Map());
  }

  /** Sets the resource policy of a bus, as JSON. The model only keeps it. */
  putPolicy(bus: string, policy: string | undefined): void {
    this.#rulesOf(bus);
    this.#policies.set(bus, policy);
  }

  /** @throws {AwsError} for a bus that is not there. */
  policy(bus = DEFAULT_BUS): string | undefined {
    this.#rulesOf(bus);
    return this.#policies.get(bus);
  }

  /** @throws {AwsError} for a bus that is not there or a pattern EventBridge refuses. */
  putRule(bus: string, rule: Rule): void {
    checkPattern(rule.pattern);
    this.#rulesOf(bus).set(rule.name, rule);
  }

  /** @throws {AwsError} for a bus that is not there. */
  rules(bus = DEFAULT_BUS): Rule[] {
    return [...this.#rulesOf(bus).values()];
  }

  /** @throws {AwsError} for a bus or rule that is not there. */
  rule(name: string, bus = DEFAULT_BUS): Rule {
    const rule = this.#rulesOf(bus).get(name);
    if (rule) return rule;
    throw new AwsError("ResourceNotFoundException", `Rule ${name} does not exist.`);
  }

  /**
   * Hands a queue a `Scheduled Event` again and again, as a rule with a rate does.
   * @param firstAfterSeconds EventBridge promises nothing about when the first one comes.
   * @returns ends it.
   */
  schedule(
    rule: string,
    everySeconds: number,
    queue: Queue,
    firstAfterSeconds = everySeconds,
  ): Cancel {
    const { clock } = this.#context;
    const resources = [arn(this.#context, "events", `rule/${rule}`)];
    const entry = { Source: "aws.events", DetailType: "Scheduled Event", Resources: resources };
    const fire = () => {
      cancel = clock.in(everySeconds, fire);
      queue.send(JSON.stringify(this.#event(entry, {})));
    };
    let cancel = clock.in(firstAfterSeconds, fire);
    return () => cancel();
  }

  /** Puts an event of AWS itself on the default bus. */
  emit({ source, detailType, detail, resources = [] }: Announcement): void {
    const entry = { Source: source, DetailType: detailType, Resources: [...resources] };
    const event = this.#event(entry, detail);
    for (const delay of this.delivery(event)) {
      if (delay === 0) this.#route(DEFAULT_BUS, event);
      else this.#context.clock.in(delay, () => this.#route(DEFAULT_BUS, event));
    }
  }

  /**
   * What a client may put. The answer has a result an entry.
   * @throws {AwsError} ValidationException for no entry or more than ten.
   */
  putEvents(entries: readonly PutEventsRequestEntry[]): PutEventsResultEntry[] {
    if (entries.length < 1 || entries.length > 10) {
      throw new AwsError("ValidationException", "Member must have length between 1 and 10");
    }
    return entries.map((entry) => this.#put(entry));
  }

  #put(entry: PutEventsRequestEntry): PutEventsResultEntry {
    const refuse = (ErrorCode: string, ErrorMessage: string) => ({ ErrorCode, ErrorMessage });
    // On AWS and on MiniStack alike, whatever the bus.
    if (entry.Source?.startsWith("aws.")) {
      return refuse("NotAuthorizedForSourceException", "Not authorized for the source.");
    }
    const detail = parseObject(entry.Detail ?? "");
    if (!detail) return refuse("MalformedDetail", "Detail is malformed.");
    const bus = (entry.EventBusName ?? DEFAULT_BUS).split("/").at(-1) ?? DEFAULT_BUS;
    if (!this.#buses.has(bus)) {
      return refuse("ResourceNotFoundException", `Event bus ${bus} does not exist.`);
    }
    const event = this.#event(entry, detail);
    this.#route(bus, event);
    return { EventId: event.id };
  }

  #event(entry: PutEventsRequestEntry, detail: unknown): BusEvent {
    const { clock, ids, account, region } = this.#context;
    return {
      version: "0",
      id: ids.uuid(),
      "detail-type": entry.DetailType ?? "",
      source: entry.Source ?? "",
      account,
      // EventBridge's times have whole seconds.
      time: `${(entry.Time ?? clock.now()).toISOString().slice(0, 19)}Z`,
      region,
      resources: entry.Resources ?? [],
      detail,
    };
  }

  #route(bus: string, event: BusEvent): void {
    this.#events.tell(event, bus);
    for (const rule of this.#rulesOf(bus).values()) {
      checkPattern(rule.pattern);
      if (rule.disabled || !matches(rule.pattern, event)) continue;
      const { transform } = rule;
      const sent = transform ? fillTemplate(transform, event) : JSON.stringify(event);
      for (const queue of rule.targets) queue.send(sent);
    }
  }

  #rulesOf(bus: string): Map<string, Rule> {
    const rules = this.#buses.get(bus);
    if (rules) return rules;
    throw new AwsError("ResourceNotFoundException", `Event bus ${bus} does not exist.`);
  }
}

/** An input transformer puts quotes around a text from the event, but escapes nothing in it. So the result may be invalid JSON. */
function fillTemplate(transform: NonNullable<Rule["transform"]>, event: BusEvent): string {
  const texts: string[] = [];
  const template = transform((path) => {
    const value = at(path, event);
    return typeof value === "string" ? `<text-${texts.push(value) - 1}>` : value;
  });
  return JSON.stringify(template).replace(/<text-(\d+)>/g, (all, index) => texts[index] ?? all);
}

/** What a JSON path of plain field names and places in lists points at, such as `$.resources[0]`. */
function at(path: string, event: unknown): unknown {
  const [, ...keys] = path.split(/[.[\]]+/).filter(Boolean);
  return keys.reduce(
    (value, key) => (Array.isArray(value) ? value[Number(key)] : fieldOf(value, key)),
    event,
  );
}

function parseObject(text: string): object | undefined {
  try {
    const value: unknown = JSON.parse(text);
    return typeof value === "object" && value !== null && !Array.isArray(value) ? value : undefined;
  } catch (error) {
    if (error instanceof SyntaxError) return undefined;
    throw error;
  }
}

/** An event as EventBridge hands it to a target. */
export interface BusEvent {
  readonly version: "0";
  readonly id: string;
  readonly "detail-type": string;
  readonly source: string;
  readonly account: string;
  readonly time: string;
  readonly region: string;
  readonly resources: readonly string[];
  readonly detail: unknown;
}

type Tree = Readonly<Record<string, unknown>>;

/**
 * Refuses a pattern EventBridge would refuse, and filters this model does not know: a rule must
 * never be silent because of them.
 * @throws {AwsError} InvalidEventPatternException.
 */
export function checkPattern(pattern: unknown): asserts pattern is Tree {
  if (!isTree(pattern)) throw invalid("Event pattern is not a JSON object");
  if (Object.keys(pattern).length === 0) throw invalid("Empty objects are not allowed");
  for (const [field, value] of Object.entries(pattern)) {
    if (field === "$or" && Array.isArray(value)) for (const each of value) checkPattern(each);
    else if (isTree(value)) checkPattern(value);
    else checkFilters(field, value);
  }
}

/**
 * Whether an event matches a pattern: every field of the pattern has a filter that matches; of an
 * array in the event one element is enough.
 * @param peers the elements of the array the event is one of: a field does not exist when none has it.
 */
export function matches(
  pattern: Tree,
  event: unknown,
  peers: readonly unknown[] = [event],
): boolean {
  return Object.entries(pattern).every(([field, wanted]) => {
    if (field === "$or" && Array.isArray(wanted)) {
      return wanted.some((each) => isTree(each) && matches(each, event, peers));
    }
    const values = elements(fieldOf(event, field));
    const all = peers.flatMap((peer) => elements(fieldOf(peer, field)));
    return Array.isArray(wanted)
      ? wanted.some((filter) => leafMatches(filter, values, all))
      : isTree(wanted) && values.some((value) => matches(wanted, value, all));
  });
}

function leafMatches(
  filter: unknown,
  values: readonly unknown[],
  all: readonly unknown[],
): boolean {
  if (isTree(filter) && filter.exists === false) {
    return all.every((value) => filterMatches(filter, value));
  }
  return values.some((value) => filterMatches(filter, value));
}

/** An empty array has nothing in it that a pattern could see. */
function elements(value: unknown): readonly unknown[] {
  if (!Array.isArray(value)) return [value];
  return value.length === 0 ? [undefined] : value;
}

function fieldOf(event: unknown, field: string): unknown {
  return isTree(event) ? event[field] : undefined;
}

function checkFilters(field: string, filters: unknown): void {
  if (!Array.isArray(filters)) throw invalid(`"${field}" must be an object or an array`);
  if (filters.length === 0) throw invalid("Empty arrays are not allowed");
  for (const filter of filters) {
    const problem = checkFilter(filter);
    if (problem) throw invalid(`"${field}": ${problem}`);
  }
}

function invalid(reason: string): AwsError {
  return new AwsError(
    "InvalidEventPatternException",
    `Event pattern is not valid. Reason: ${reason}`,
  );
}

function isTree(value: unknown): value is Tree {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}

type Check = (wanted: unknown, value: unknown) => boolean;

const asList = (value: unknown): unknown[] => (Array.isArray(value) ? value : [value]);
const isScalar = (value: unknown) => value === null || typeof value !== "object";

/** The content filters that Drover's patterns use, by name. */
const FILTERS: Record<string, Check> = {
  prefix: (wanted, value) => typeof value === "string" && value.startsWith(String(wanted)),
  // Only leaves exist: for an object the answer is no, whatever is in it.
  exists: (wanted, value) => (value !== undefined && isScalar(value)) === wanted,
  "anything-but": (wanted, value) => {
    if (value === undefined || !isScalar(value)) return false;
    const excluded = isTree(wanted)
      ? asList(wanted.prefix).map((prefix) => ({ prefix }))
      : asList(wanted);
    return !excluded.some((filter) => filterMatches(filter, value));
  },
};

/** Whether one filter of a pattern, a plain value or a content filter, matches one value. */
function filterMatches(filter: unknown, value: unknown): boolean {
  if (isScalar(filter)) return filter === value;
  return Object.entries(filter ?? {}).some(([name, wanted]) => FILTERS[name]?.(wanted, value));
}

/** What is wrong with a filter, if anything. */
function checkFilter(filter: unknown): string | undefined {
  if (isScalar(filter)) return undefined;
  const names = Object.keys(filter ?? {});
  const [name] = names;
  if (names.length !== 1 || name === undefined) return "a filter has one name";
  return name in FILTERS ? undefined : `Unrecognized match type ${name}`;
}

/** EventBridge, as far as Drover and its operators use it. */
export function eventBridgeApi({ eventBridge }: { readonly eventBridge: EventBridgeModel }): Api {
  return {
    name: "events",
    operations: [
      operation(PutEventsCommand, (input) => {
        const Entries = eventBridge.putEvents(input.Entries);
        return { FailedEntryCount: Entries.filter((each) => each.ErrorCode).length, Entries };
      }),
      operation(DescribeEventBusCommand, ({ Name }) => ({ Policy: eventBridge.policy(Name) })),
      operation(ListRulesCommand, ({ EventBusName }) => ({
        Rules: eventBridge.rules(EventBusName).map(describeRule),
      })),
      operation(DescribeRuleCommand, ({ Name, EventBusName }) =>
        describeRule(eventBridge.rule(Name, EventBusName)),
      ),
      operation(ListRuleNamesByTargetCommand, ({ TargetArn, EventBusName }) => ({
        RuleNames: eventBridge
          .rules(EventBusName)
          .filter(({ targets }) => targets.some(({ arn }) => arn === TargetArn))
          .map(({ name }) => name),
      })),
    ],
  };
}

function describeRule({ name, disabled }: Rule) {
  return { Name: name, State: disabled ? ("DISABLED" as const) : ("ENABLED" as const) };
}
