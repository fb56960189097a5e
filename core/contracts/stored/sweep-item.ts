import * as z from "zod";
import { GroupName, InstanceId } from "../ids.ts";
import { Instant } from "../util/time.ts";
import { SweepReport } from "./table.ts";

/** Which server leads (its address and, for Nomad, its term), and since when. */
const KnownLeader = z.object({ who: z.string(), since: Instant });
export type KnownLeader = z.output<typeof KnownLeader>;

/** A group below its desired capacity: what it has in service, and since when that has not risen. */
const ShortGroup = z.object({
  group: GroupName,
  serving: z.number(),
  since: Instant,
  /** Identifies the reason that the history has. */
  cause: z.string().optional(),
});
export type ShortGroup = z.output<typeof ShortGroup>;

/** The time in which a job has lacked replicas: when that began, was last seen, and was reported. */
const Period = z.object({ since: Instant, seenAt: Instant, reportedAt: Instant.optional() });

/** A task group that is short of healthy replicas, and perhaps down. */
const ShortService = z.object({
  namespace: z.string(),
  jobId: z.string(),
  group: z.string(),
  short: Period,
  down: Period.optional(),
});
export type ShortService = z.output<typeof ShortService>;

const Absences = z.array(z.object({ instanceId: InstanceId, since: Instant })).readonly();

/** The node pool that a group has named at the last sweep. */
const KnownPool = z.object({
  group: GroupName,
  nodePool: z.string(),
  /** The pools in which it has nodes from before that setting. */
  former: z.array(z.string()).readonly(),
  /** The instances in another pool that the history has. */
  reported: z.array(InstanceId).readonly(),
});
export type KnownPool = z.output<typeof KnownPool>;

/** What one sweep stores for the next. */
export const SweepMemory = z.object({
  nomadLeader: KnownLeader.optional(),
  consulLeader: KnownLeader.optional(),
  /** Instances in service that have no Nomad node, and since when. */
  absences: Absences,
  /** Machines outside AWS that run and are reachable, but have no Nomad node or no Consul agent. */
  strays: Absences.optional(),
  /** Voting Nomad servers whose address no running instance has, since when, and whether they were reported. */
  loneVoters: z
    .array(z.object({ address: z.string(), since: Instant.optional(), told: z.boolean() }))
    .readonly(),
  /** The instances of an attached cluster whose Consul token a sweep has seen. */
  tokenHolders: z.array(InstanceId).readonly().optional(),
  nodePools: z.array(KnownPool).readonly().optional(),
  shortGroups: z.array(ShortGroup).readonly().optional(),
  shortServices: z.array(ShortService).readonly().optional(),
  /** For people. The next sweep reads only its time. */
  report: SweepReport.optional(),
});
export type SweepMemory = z.output<typeof SweepMemory>;

/** The sweep's item in the table. */
export const SweepItem = SweepMemory.extend({
  lease: z.object({ owner: z.string(), until: Instant }).optional(),
});
