import { readdirSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { type Config, type ConfigInput, parseConfig } from "../../core/contracts/config/index.ts";
import {
  REFRESH_STAGES,
  TerminateLifecycleEvent,
} from "../../core/contracts/events/event-schemas.ts";
import { EVENT_ENTRIES, type EventKind } from "../../core/contracts/events/events.ts";
import type { Message } from "../../core/contracts/events/messages.ts";
import { CORE_FUNCTIONS } from "../../core/contracts/functions.ts";

export const REPOSITORY = resolve(import.meta.dirname, "../..");

/** A configuration that is good as it is; a test names only what it is about. */
export function testConfig(change: Partial<ConfigInput> = {}): Config {
  return parseConfig(
    {
      name: "test",
      account: "111111111111",
      region: "eu-central-1",
      vpc: {
        id: "vpc-0a1b2c3d",
        availabilityZones: ["eu-central-1a"],
        privateSubnetIds: ["subnet-0a1b2c3d"],
        cidr: "10.0.0.0/16",
      },
      nomad: { address: "http://127.0.0.1:4646", tokenSecret: "drover/nomad-token" },
      groups: [{ name: "nomad-clients" }],
      alarms: { off: true, because: "a test has nobody to wake" },
      runbooks: { principals: ["arn:aws:iam::111111111111:root"] },
      ...change,
    } satisfies Record<string, unknown>,
    "test configuration",
  );
}

/** A documented sample event, as its file has it. */
export function sampleEvent(name: string): Record<string, unknown> {
  return JSON.parse(
    readFileSync(new URL(`../fixtures/events/${name}.json`, import.meta.url), "utf8"),
  );
}

/** The documented terminate event with other fields in its detail or around it. */
export function terminateEvent(
  detail: Record<string, unknown> = {},
  envelope: Record<string, unknown> = {},
): TerminateLifecycleEvent {
  const sample = sampleEvent("terminate-lifecycle-action");
  return TerminateLifecycleEvent.parse({
    ...sample,
    ...envelope,
    detail: { ...(sample.detail as object), ...detail },
  });
}

/** How Drover reads a documented event. */
interface FixtureEvent {
  readonly name: string;
  /** What it is read as. */
  readonly kind?: Message["kind"];
  /** How the parser refuses it. */
  readonly refused?: RegExp;
  /** The kind of event whose rule lets it through, if any does. */
  readonly trigger?: EventKind;
  /** The kind whose source and detail-type it has, if its detail keeps it from being one. */
  readonly resembles?: EventKind;
}

const refreshes = REFRESH_STAGES.map(
  (stage) => `instance-refresh-${stage.toLowerCase().replace(" ", "-")}`,
);

/** The documented events that start a function. */
const STARTING: Readonly<Partial<Record<EventKind, readonly string[]>>> = {
  "terminate-hook": ["terminate-lifecycle-action", "root-volume-terminate-lifecycle-action"],
  "launch-hook": ["launch-lifecycle-action", "root-volume-launch-lifecycle-action"],
  "spot-interruption": ["terminate", "stop", "hibernate"].map((how) => `spot-interruption-${how}`),
  rebalance: ["rebalance-recommendation"],
  "capacity-interruption": ["capacity-block-interruption", "interruptible-capacity-interruption"],
  "instance-ends": ["stopping", "shutting-down", "terminated"].map((to) => `state-change-${to}`),
  health: [
    ...["health-retirement", "health-two-instances", "health-closed", "health-page-1-of-2"],
    ...["health-page-2-of-2", "health-without-entities", "health-dedicated-host"],
  ],
  "status-alarm": [
    ...["alarm-status-check-system", "alarm-status-check-instance", "alarm-status-check-any"],
    ...["alarm-status-check-attached-ebs", "alarm-status-check-over"],
    ...["alarm-status-checks-math", "alarm-status-checks-of-two"],
  ],
  "command-result": ["command-restart-agents"],
  "instance-refresh": refreshes,
};

const refused = (refused: RegExp, resembles: EventKind, ...names: readonly string[]) =>
  names.map((name) => ({ name, refused, resembles }));
const unknown = (...names: readonly string[]) =>
  names.map((name) => ({ name, refused: /^source, detail-type: Drover does not handle/ }));

/** Every file in test/fixtures/events, with how Drover reads it. */
export const FIXTURE_EVENTS: readonly FixtureEvent[] = [
  ...EVENT_ENTRIES.flatMap(([kind]) =>
    (STARTING[kind] ?? []).map((name) => ({ name, kind, trigger: kind })),
  ),
  // A schedule starts a function with it, and no pattern.
  { name: "scheduled-event", kind: "scheduled" },
  { name: "test-notification", kind: "test-notification" },
  ...refused(/^detail\.state: /, "instance-ends", "state-change-pending"),
  ...refused(/^detail\.state: /, "instance-ends", "state-change-running", "state-change-stopped"),
  ...refused(/^detail\.eventTypeCategory: /, "health", "health-issue-of-instance"),
  ...refused(/^detail\.eventTypeCategory: /, "health", "health-public-issue"),
  ...refused(/^detail\.eventTypeCategory: /, "health", "health-notification"),
  ...refused(/^detail\.service: /, "health", "health-other-service"),
  ...refused(/^detail\.configuration\.metrics: /, "status-alarm", "alarm-cpu"),
  ...refused(/^detail\.configuration\.metrics: /, "status-alarm", "alarm-other-namespace"),
  ...refused(/^detail\.configuration\.metrics: /, "status-alarm", "alarm-status-check-of-group"),
  ...refused(/^detail\.document-name: must be/, "command-result", "command-other-document"),
  ...unknown("command-as-a-whole", "capacity-block-expiration"),
  ...unknown("instance-launch-successful", "instance-terminate-successful"),
];

/** The sample that the table of events names for each kind that any deployment handles, as a bus delivers it. */
export const TABLE_SAMPLES = EVENT_ENTRIES.map(([kind, { sample, bus, starts }]) => {
  const event = JSON.parse(readFileSync(join(REPOSITORY, sample), "utf8"));
  const envelope = { id: "e", account: "111111111111", region: "eu-central-1" };
  return { kind, bus, starts, event: { time: "2026-01-01T00:00:00Z", ...envelope, ...event } };
}).filter(({ starts }) => CORE_FUNCTIONS.some((name) => name === starts));

/** The names of the files there are. */
export function fixtureNames(): string[] {
  const files = readdirSync(new URL("../fixtures/events/", import.meta.url));
  return files.flatMap((file) => (file.endsWith(".json") ? [file.slice(0, -".json".length)] : []));
}

/** The configuration of a sample in examples/. */
export function sampleConfig(name: "drover" | "attach" = "drover"): Config {
  return readConfigFile(join(REPOSITORY, "examples", `${name}.yaml`));
}
