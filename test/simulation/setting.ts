import * as fc from "fast-check";
import { parse } from "yaml";
import { describe } from "../../cli/init/new-cluster.ts";
import type { SingleReplica } from "../../core/contracts/config/disruption.ts";
import type { NodeAction } from "../../core/contracts/config/groups.ts";
import { parseWritten } from "../../core/contracts/config/index.ts";
import type { Lag } from "../../local/aws/late-reads.ts";
import type { JobInput } from "../../local/nomad/state.ts";
import type { GroupInput } from "../helpers/scenario.ts";
import { siteNamed } from "../helpers/sites.ts";

/** What a story's cluster is like. What is left out has Drover's default. */
export interface Setting {
  readonly seed: number;
  readonly instances: number;
  readonly spot: boolean;
  readonly jobs: readonly JobInput[];
  readonly drainTimeoutSeconds: number;
  readonly rebalance: NodeAction;
  /** At maintenance that AWS has scheduled. */
  readonly health?: NodeAction;
  readonly window?: keyof typeof WINDOWS | undefined;
  readonly leftOver?: "report" | "replace";
  /** The group retains an instance whose terminate hook times out, and Drover does this with it. */
  readonly retained?: "report" | "terminate" | undefined;
  readonly nomadOutage?: "complete" | "hold";
  readonly singleReplica?: SingleReplica;
  /** An exception for some of the jobs. */
  readonly rule?: { readonly singleReplica?: SingleReplica; readonly leaveData?: true } | undefined;
  /** Drover replaces machines that are too old, in the first hour. */
  readonly patching?: boolean;
  /** The group launches a replacement before it ends an instance, like those that Drover creates. */
  readonly launchesFirst: boolean;
  /** How many nodes voluntary work may take at once. */
  readonly budget: number;
  /** How far the clock of Nomad's servers is ahead. */
  readonly nomadAheadSeconds: number;
  /** Every call takes its usual time, which makes a story slower to play. @default only a slow Nomad takes time */
  readonly latency?: boolean;
  /** @default reads of AWS show the last write */
  readonly lag?: Lag | undefined;
  readonly binPacking?: boolean;
  /** The group follows its jobs, between these sizes. @default scale-pools does not run */
  readonly capacity?: { readonly minSize: number; readonly maxSize: number };
  /** The group spans three zones, and has the policies that `drover init` writes. The fields above only describe them. */
  readonly isFromInit?: true;
  /** How many machines a site has that shares the group's pool. @default there is no site */
  readonly siteMachines?: number;
  /** The cluster is a team's own, and Drover's file has neither `introduction` nor `nodeNames`. @default Drover's conventions */
  readonly asFound?: {
    readonly isNamedAfterHost: boolean;
    readonly hasConsul: boolean;
    /** Consul names a node after its instance if Nomad names it after its host, and the reverse. */
    readonly namesDiffer?: boolean;
    /** As after `drover init`: an instance is in service while it boots, and its node is eligible at once. */
    readonly withoutLaunchHook?: { readonly bootSeconds: number };
    /** More groups, each in a node pool of its own, and whether the file names that pool. */
    readonly pools: readonly { readonly instances: number; readonly isInFile: boolean }[];
    /** The group has a target group, and a system job as its ingress. */
    readonly loadBalancer?:
      | { readonly delaySeconds: number; readonly healthCheckType: "EC2" | "ELB" }
      | undefined;
    /** How many units of the group's sizes an instance counts. */
    readonly weight?: number | undefined;
    /** The group protects all instances from scale-in, until the team ends that after so many seconds. */
    readonly protectsForSeconds?: number | undefined;
    /** The size of a group in the same node pool that the file lacks. */
    readonly unmanagedNodes?: number | undefined;
  };
}

export const SITE = siteNamed("berlin", { nodePool: "default" });

const INIT = describe({
  name: "small",
  account: "111111111111",
  alarmEmail: ["operations@shop.test"],
  operator: ["arn:aws:iam::111111111111:root"],
});
export const INIT_CONFIG = parseWritten(parse(INIT), "drover init");
// These stories roll on request. A season plays the file's patching.
const [{ name: _name, patching: _patching, ...INIT_POLICIES }] = INIT_CONFIG.groups;

/** Maintenance windows, and when they open. Things begin to happen on a Thursday at 00:08. */
export const WINDOWS = {
  soon: { days: ["thu"], from: "00:20", to: "06:00", opensAt: new Date("2026-01-01T00:20Z") },
  saturday: { days: ["sat"], from: "02:00", to: "04:00", opensAt: new Date("2026-01-03T02:00Z") },
} as const;

export const MAX_AGE_DAYS = 21;

/** The stories' one disruption rule is about the jobs whose names begin with this. */
export const RULED_PREFIX = "s";

const SURGE = { count: 1, meta: { drover_surge: "true" } };

/** What makes a job hard to move. A node has 60,000 MB. */
const KINDS: readonly Partial<JobInput>[] = [
  {},
  { count: 2 },
  { distinctHosts: true },
  { memoryMb: 25_000 },
  { memoryMb: 35_000 },
  { migrate: { maxParallel: 2 } },
  { count: 1 },
  { count: 1, canaries: 1 },
  { count: 1, memoryMb: 35_000, meta: { drover_single_replica: "restart" } },
  { count: 1, disk: { migrate: true, sticky: true, copySeconds: 20 } },
  { dockerVolumes: ["/srv/data:/data"] },
  SURGE,
  { ...SURGE, distinctHosts: true },
  { disk: { migrate: true, sticky: true, copySeconds: 20 } },
  { disk: { migrate: true, sticky: true, copySeconds: 150 }, distinctHosts: true },
  { disk: { migrate: true, sticky: true, copySeconds: 20 }, memoryMb: 35_000, count: 2 },
  { disk: { sticky: true } },
  { disk: { sticky: true }, meta: { drover_leave_data: "true" } },
  { type: "system" },
  { type: "system" },
  { type: "batch", runsSeconds: 1_000 },
  { type: "batch" },
];

const job: fc.Arbitrary<JobInput> = fc
  .record({
    id: fc.constantFrom("web", "api", "shop", "search"),
    kind: fc.constantFrom(...KINDS),
    count: fc.integer({ min: 1, max: 6 }),
    warmUpSeconds: fc.constantFrom(0, 5, 40),
    needs: fc.constantFrom([], [], ["consul"], ["vault"], ["consul", "vault"]),
    killTimeoutSeconds: fc.integer({ min: 5, max: 30 }),
    stopTakesSeconds: fc.nat({ max: 30 }),
    shutdownDelaySeconds: fc.nat({ max: 5 }),
    disconnect: fc.option(fc.record({ lostAfterSeconds: fc.constantFrom(60, 600) }), {
      nil: undefined,
      freq: 4,
    }),
  })
  .map(({ kind, ...job }) => ({
    ...job,
    check: job.warmUpSeconds > 0,
    // A task that takes long to stop has a `kill_signal`.
    signals: job.stopTakesSeconds > 15 ? ["SIGTERM"] : [],
    ...kind,
  }));

export const setting: fc.Arbitrary<Setting> = fc.record({
  seed: fc.noShrink(fc.integer({ min: 1, max: 1_000_000 })),
  instances: fc.integer({ min: 3, max: 8 }),
  spot: fc.boolean(),
  jobs: fc.uniqueArray(fc.noShrink(job), { minLength: 1, maxLength: 3, selector: ({ id }) => id }),
  drainTimeoutSeconds: fc.constantFrom(120, 300, 900),
  rebalance: fc.constantFrom("ignore", "replace", "replace", "drain", "cordon"),
  health: fc.constantFrom("replace", "replace", "drain", "drain", "cordon", "ignore"),
  window: fc.constantFrom(undefined, "soon", "saturday"),
  leftOver: fc.constantFrom("report", "report", "replace"),
  retained: fc.constantFrom(undefined, undefined, "report", "terminate"),
  nomadOutage: fc.constantFrom("complete", "hold"),
  singleReplica: fc.constantFrom("block", "auto", "auto", "surge", "restart"),
  rule: fc.constantFrom(
    undefined,
    { singleReplica: "block" },
    { singleReplica: "restart" },
    { leaveData: true },
  ),
  patching: fc.constantFrom(false, false, true),
  launchesFirst: fc.boolean(),
  budget: fc.integer({ min: 1, max: 3 }),
  nomadAheadSeconds: fc.constantFrom(0, 0, -100, 100),
  latency: fc.constantFrom(false, false, false, true),
  binPacking: fc.constantFrom(false, false, true),
});

/** What the configuration has for the group. */
export function policiesFor(setting: Setting): Partial<GroupInput> {
  if (setting.isFromInit) return INIT_POLICIES;
  const { drainTimeoutSeconds, rebalance, leftOver, retained, nomadOutage } = setting;
  const { opensAt: _, ...window } = setting.window ? WINDOWS[setting.window] : {};
  return {
    // Drover looks less often than by default, since each look takes its time.
    drain: { timeoutSeconds: drainTimeoutSeconds, pollSeconds: 5, nomadOutage },
    join: { pollSeconds: 20 },
    events: {
      rebalance,
      health: { action: setting.health, windows: setting.window ? [window] : [] },
      leftOver,
      retained,
      patienceSeconds: drainTimeoutSeconds + 900,
    },
    disruption: {
      singleReplica: setting.singleReplica,
      ...(setting.seed % 4 !== 0 && { finalSnapshot: {} }),
      rules: setting.rule ? [{ job: `${RULED_PREFIX}*`, ...setting.rule }] : [],
    },
    budget: { pool: setting.budget, zone: "100%" },
    heal: {
      // In so small a cluster two dead nodes are an outage by default, which delays their repair.
      ...(!setting.asFound?.withoutLaunchHook && { breaker: { unhealthy: "100%" } }),
      pollSeconds: 60,
    },
    ...(setting.capacity && { capacity: {} }),
    ...(setting.patching && {
      patching: { maxAgeDays: MAX_AGE_DAYS, windows: [{ from: "00:00", to: "01:00" }] },
    }),
  };
}
