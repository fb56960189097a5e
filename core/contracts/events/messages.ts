import * as z from "zod";
import { RotationName } from "../config/rotation.ts";
import { GroupName, NodeId, RunId, TickId } from "../ids.ts";
import { type FlowName, REPLAY_SOURCE } from "../names.ts";
import { compiled } from "../stored/codec.ts";
import { isRaw, migrateMessage } from "../stored/formats.ts";
import { AttemptId, ROTATION_DOORS } from "../stored/rotation-item.ts";
import { PRODUCTS } from "../stored/snapshots.ts";
import { describeIssues } from "../util/issues.ts";
import { Instant } from "../util/time.ts";
import { EventEnvelope } from "./event-schemas.ts";
import {
  EVENT_ENTRIES,
  EVENTS,
  type EventKind,
  type EventOf,
  kindOf,
  type NodeEventKind,
  REASONS,
} from "./events.ts";

/** An event that has started a function. */
export type EventMessage = {
  [Kind in EventKind]: {
    readonly kind: Kind;
    readonly event: EventOf[Kind];
    /** Somebody has put it on Drover's bus. Only AWS itself puts events of AWS on the default bus. */
    readonly isReplay: boolean;
  };
}[EventKind];

/** What a function's queue can carry. */
export type Message =
  | EventMessage
  /** The function's schedule starts it. */
  | { readonly kind: "scheduled"; readonly event: EventEnvelope }
  | { readonly kind: "tick"; readonly tick: Tick }
  | { readonly kind: "hint"; readonly hint: Hint }
  | { readonly kind: "rotation"; readonly message: RotationMessage }
  | { readonly kind: "run"; readonly message: RunMessage }
  | { readonly kind: "notification"; readonly message: NotificationMessage }
  | { readonly kind: "capacity-check" }
  | { readonly kind: "snapshots"; readonly message: SnapshotsMessage }
  /** Auto Scaling sends it when a hook is made. It asks for nothing. */
  | { readonly kind: "test-notification" };

/** A message that is about nodes. */
export type NodeMessage = Extract<Message, { kind: NodeEventKind | "hint" }>;

/** A message that Drover does not understand. The text names the field and what it should be. */
export class UnparsableMessage extends Error {
  override readonly name = "UnparsableMessage";
}

/**
 * Reads the body of a queue message, in any released format. Fields of a newer format are ignored.
 * @param format its message attribute of that name; events have none.
 * @throws {UnparsableMessage} naming the fields that are wrong.
 */
export function parseMessage(text: string, format?: string): Message {
  const json = parseJson(text);
  let body = isRaw(json) ? migrateMessage(json, format) : json;
  if (typeof body === "object" && body !== null) {
    if ("run" in body) return { kind: "run", message: parse(RunMessage, body) };
    if ("notification" in body) {
      return { kind: "notification", message: parse(NotificationMessage, body) };
    }
    if ("tickId" in body) return { kind: "tick", tick: parse(Tick, body) };
    if ("hint" in body) return { kind: "hint", hint: parse(Hint, body) };
    if ("rotation" in body) return { kind: "rotation", message: parse(RotationMessage, body) };
    if ("snapshots" in body) return { kind: "snapshots", message: parse(SnapshotsMessage, body) };
    if ("check" in body) {
      parse(CapacityCheck, body);
      return { kind: "capacity-check" };
    }
    if ("Event" in body) {
      parse(TestNotification, body);
      return { kind: "test-notification" };
    }
    if ("LifecycleTransition" in body) body = parse(HookNotification, body);
  }
  const replay = isRaw(body) && body.source === REPLAY_SOURCE ? Replay.safeParse(body) : undefined;
  if (replay?.success) body = replay.data.detail.event;
  const envelope = parse(EventEnvelope, body);
  const type = typeOf(envelope.source, envelope["detail-type"]);
  if (type === SCHEDULED) return { kind: "scheduled", event: envelope };
  const kind = kindOf(envelope);
  if (!kind) {
    const known = EVENT_ENTRIES.flatMap(([, { source, detailTypes }]) =>
      (detailTypes ?? ["any"]).map((each) => typeOf(source, each)),
    );
    throw new UnparsableMessage(
      `source, detail-type: nothing here handles "${type}"; known: ${known.join(", ")}`,
    );
  }
  // TypeScript can't see that the schema belongs to the kind.
  const event = parse(EVENTS[kind].schema, body);
  return { kind, event, isReplay: replay?.success === true } as EventMessage;
}

const SCHEDULED = typeOf("aws.events", "Scheduled Event");

function typeOf(source: string, detailType: string): string {
  return `${source}/${detailType}`;
}

/** An event that was put on Drover's bus with another one in it. */
const Replay = z.object({ detail: z.object({ event: z.unknown() }) });

/**
 * What Auto Scaling sends to a queue that a hook names as its notification target: the detail of the event, among
 * fields that say the same as its envelope. EventBridge gets the event all the same.
 */
const HookNotification = z
  .looseObject({ AccountId: z.string(), RequestId: z.string(), Time: z.string() })
  .transform(({ AccountId: account, RequestId: id, Time: time, ...detail }) => {
    const isLaunch = detail.LifecycleTransition === "autoscaling:EC2_INSTANCE_LAUNCHING";
    const { source, detailTypes } = EVENTS[isLaunch ? "launch-hook" : "terminate-hook"];
    // It names no Region: its queue is in that of the group.
    return { id, account, region: "-", time, source, "detail-type": detailTypes[0], detail };
  });

const TestNotification = z.object({ Event: z.literal("autoscaling:TEST_NOTIFICATION") });

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch (cause) {
    throw new UnparsableMessage(`body: is not JSON (${(cause as Error).message})`, { cause });
  }
}

function parse<T extends z.ZodType>(schema: T, body: unknown): z.output<T> {
  const result = compiled(schema).safeParse(body);
  if (result.success) return result.data;
  throw new UnparsableMessage(describeIssues(result.error), { cause: result.error });
}

const HintReason = z.enum(REASONS).exclude(["announced", "withdrawn"]);
/** Why one function asks another to work on a node. Only operators announce and withdraw nodes. */
export type HintReason = z.output<typeof HintReason>;
export const HINT_REASONS = HintReason.options;

/** What flows can be asked to do with a node. */
export const ASKED_ACTIONS = [
  "cordon",
  "drain",
  "replace",
  "release",
  "restart",
  "diagnose",
] as const;
export type AskedAction = (typeof ASKED_ACTIONS)[number];

/** What a run asks a flow to do with one node. */
export const Request = z.object({
  run: RunId,
  action: z.enum(ASKED_ACTIONS),
  /** When the node gets work again. */
  until: Instant.optional(),
  /** The jobs that may be harmed: `job`, `namespace/job` or `*`. */
  acceptDowntime: z.array(z.string()).readonly().optional(),
  /** With `replace`: the replacement is in service already, so the termination lowers the desired capacity. */
  decrement: z.boolean().optional(),
  /** With `replace`: a roll waits for the replacement, so the instance is terminated, and not left to the health check. */
  terminate: z.boolean().optional(),
});
export type Request = z.output<typeof Request>;

/**
 * A message that one function puts into the queue of another. Nobody else may send one, so it names no account. Like
 * an event it is checked against AWS before Drover acts.
 */
export const Hint = z.object({
  nodeId: NodeId,
  hint: z.object({
    /** Two hints with the same key are the same hint, delivered twice. */
    key: z.string().min(1),
    reason: HintReason,
    group: GroupName.optional(),
    /** When it happened, or was found. */
    occurredAt: Instant,
    /** When the work has to be finished, if that is known: a Spot interruption, a scheduled change. */
    deadlineAt: Instant.optional(),
    /** The hook at which the instance waits. Only the event has its token. */
    hook: z.object({ group: GroupName, name: z.string().min(1) }).optional(),
    /** What was found, as a sentence for the journal. */
    why: z.string(),
    /** The run that asks. What it asks for stands in its record. */
    run: RunId.optional(),
    /** Change nothing, and write into the journal of the run what would be done. */
    dryRun: z.literal(true).optional(),
    /** With the reason `asked`: scale-pools asks, not a run. Its record says whether it still does. */
    scaleIn: z.literal(true).optional(),
  }),
});
export type Hint = z.output<typeof Hint>;

/** The reasons for which a flow takes hints. It refuses others, and checks these before it acts. */
export const HINTS_FOR: Readonly<Record<FlowName, readonly HintReason[]>> = {
  "drain-client": [
    "terminate-hook",
    "root-volume-hook",
    "spot-interruption",
    "state-change",
    "rebalance",
    "health",
    "retained",
    "gone",
    "left-over",
    "replace",
    "asked",
  ],
  "join-client": ["launch-hook", "new-root-volume", "late-join"],
  "register-node": [],
  "heal-node": ["unhealthy", "asked-to-heal"],
  "join-server": ["launch-hook"],
  "drain-server": ["terminate-hook", "gone", "asked", "unhealthy", "health"],
};

/** "Look at this node again." A record follows only the latest tick and drops older ones. */
export const Tick = z.object({ nodeId: NodeId, tickId: TickId });
export type Tick = z.infer<typeof Tick>;

/** "Look at this run again", which run-runbook sends to its own queue. */
export const RunMessage = z.object({ run: RunId, tickId: TickId });
export type RunMessage = z.output<typeof RunMessage>;

/** "Look for jobs that wait", which scale-pools sends to its own queue. */
const CapacityCheck = z.object({ check: z.literal("capacity") });
export type CapacityCheck = z.output<typeof CapacityCheck>;

/** "Take these snapshots", which join-server sends to snapshot-servers, and that function to itself after a failure. */
const SnapshotsMessage = z.object({
  snapshots: z.array(z.enum(PRODUCTS)).readonly(),
  /** How many attempts have failed. */
  failures: z.number().int().min(0),
});
export type SnapshotsMessage = z.output<typeof SnapshotsMessage>;

/** "Look at this notification again", which notify sends to its own queue. */
export const NotificationMessage = z.object({
  notification: z.string().min(1),
  tickId: TickId,
});
export type NotificationMessage = z.output<typeof NotificationMessage>;

/** What rotate-tokens sends to its own queue. */
export const RotationMessage = z.object({
  rotation: RotationName,
  ask: z.discriminatedUnion("kind", [
    /** "Look at it again." The record follows only the latest tick. */
    z.object({ kind: z.literal("tick"), tickId: TickId }),
    /** "Start an attempt", unless one is under way. */
    z.object({
      kind: z.literal("start"),
      /** Secrets Manager calls the function itself. */
      by: z.enum(ROTATION_DOORS).exclude(["secrets-manager"]),
      /** The id of the attempt, so that a request that arrives twice starts only one. */
      attemptId: AttemptId.optional(),
    }),
    /** "Look for credentials that nobody uses", at most once a day and only between attempts. */
    z.object({ kind: z.literal("remove-orphans") }),
    /** "Give new machines the current credential", only between attempts. */
    z.object({ kind: z.literal("deliver") }),
  ]),
});
export type RotationMessage = z.output<typeof RotationMessage>;
