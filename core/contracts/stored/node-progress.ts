import * as z from "zod";
import { InstanceId, NomadNodeId } from "../ids.ts";
import { Instant } from "../util/time.ts";
import { Protection } from "./capacity.ts";
import { HealItem } from "./heal-progress.ts";

/** How an operation on a node ended. */
export const OutcomeItem = z.enum([
  /** The node was drained and cleaned up. */
  "drained",
  /** The deadline passed while tasks were still running, or while Nomad was unavailable. */
  "gave-up",
  /** The instance ended before its node was empty, or the drain has harmed a job. */
  "cut-short",
  /** The instance never had a Nomad node. */
  "never-joined",
  /** The instance was gone before Drover did anything. */
  "instance-gone",
  /** The reason no longer holds, or an operator cancelled the drain. */
  "cancelled",
  /** The group or the account is not in the configuration. */
  "not-ours",
  /** The instance came up and passed all checks. */
  "joined",
  /** The instance did not come up in time and is replaced. */
  "abandoned",
  /** The instance did not come up in time, but is kept cordoned, because too many launches were already abandoned. */
  "let-in-unproven",
  /** The instance no longer waits at a launch hook. */
  "not-pending",
  /** The instance is in the warm pool, neither terminated nor in service. It joins when it leaves the warm pool. */
  "warmed",
  /** Consul's catalog has the node as announced. */
  "registered",
  /** Consul's catalog no longer has the node. */
  "deregistered",
  /** The group's policy is to do nothing. */
  "ignored",
  /** The group's policy is only to cordon the node. */
  "cordoned",
  /** The replacement could not go ahead: the node stays. */
  "held-off",
  /** The instance has a new root volume, and its former Nomad node is purged. */
  "root-volume-replaced",
  /** The node needs an operator's attention. */
  "reported",
  /** The instance is not in service, so there is nothing to heal. */
  "not-in-service",
  /** The node is healthy again. */
  "recovered",
  /** The node did not heal: drain-client replaces it. */
  "to-be-replaced",
  /** An operator's request has ended, and the node is eligible again. */
  "released",
]);

/** The progress of an instance that joins. */
const JoinItem = z.object({
  /** When a late join began: the join of an instance that went into service without being held at a launch hook. */
  lateSince: Instant.optional(),
  /** When Drover stored the instance's introduction, the credentials with which it joins. */
  introduced: z.object({ at: Instant }).optional(),
  /** The instance was introduced as a standby, with these images to pull. It has no token for Nomad until `introduced`. */
  standby: z.object({ images: z.array(z.string()).readonly() }).optional(),
  /** The instances that had not given up the kept volumes. Auto Scaling may forget them before EC2 has ended them. */
  awaited: z.array(InstanceId).readonly().optional(),
  /** Since when this join has seen those instances shutting down. */
  shutdowns: z
    .array(z.object({ id: InstanceId, since: Instant }))
    .readonly()
    .optional(),
  /** A machine outside AWS has been told to fetch its introduction. */
  isWoken: z.boolean().optional(),
  /** A replacement server, which must join the existing servers and not bootstrap a cluster. */
  isSuccessor: z.boolean().optional(),
  /** The reserved time slot for writing the instance's parameters. Parameter Store allows few writes a second. */
  turnAt: Instant.optional(),
  /** Creation of the introduction has begun, so a failed pass may have left parts of it behind. */
  making: z.boolean().optional(),
  /** When a write of the introduction last got no answer. */
  unansweredAt: Instant.optional(),
  /** Why the instance could not unwrap its secret id. */
  intercepted: z.string().optional(),
  nomadReadyAt: Instant.optional(),
  consulAliveAt: Instant.optional(),
  /** When the instance was found to have logged in to Vault. */
  vaultProvenAt: Instant.optional(),
  /** The job that runs the smoke check on this node. */
  smokeRun: z.string().optional(),
  smokePassedAt: Instant.optional(),
  /** When the node was due to become eligible, but another tool's launch hook still held the instance. */
  admissionDeferredAt: Instant.optional(),
  /** Since when the Consul agent of a kept pool's new machine has failed, outside an outage. */
  consulFailedAt: Instant.optional(),
  /** Since when the machine can't get its kept volumes, and whether the owner was told why. */
  volumeWait: z.object({ since: Instant, isReported: z.boolean().optional() }).optional(),
  /** The join was given up for a dead machine or for a kept volume, which the breaker does not count. */
  hasOtherCause: z.boolean().optional(),
  /** A kept pool's launch hook has timed out, and has let the instance into service before it had joined. */
  hasOutlastedHook: z.boolean().optional(),
  /** The decision about an instance that failed to join. `seen` holds clues to the cause, such as console output. */
  verdict: z
    .object({ at: Instant, abandon: z.boolean(), why: z.string(), seen: z.array(z.string()) })
    .optional(),
});

/** The harm that a drain has done to a job. `HARM_TEXTS` in nodes/harm.ts explains each kind. */
const HarmItem = z.object({
  kind: z.enum([
    "batch-stopped",
    "agent-silent",
    "unplaced",
    "unhealthy",
    "disk-lost",
    "downtime",
    "count-left",
  ]),
  /** `namespace/job`, or `job` in the default namespace. */
  job: z.string(),
  /** The request accepts this harm. */
  accepted: z.boolean().optional(),
  /** With `unhealthy`: the old allocation did not stop. */
  isHung: z.boolean().optional(),
  /** With an accepted `downtime`: a task was killed at its kill timeout. */
  isKilled: z.boolean().optional(),
});

/** A single-replica task group that is scaled to two replicas while it moves. Stored before the job is scaled. */
const SurgeItem = z.object({
  namespace: z.string(),
  jobId: z.string(),
  group: z.string(),
  /** The job's version and `JobModifyIndex` before Drover scaled it. */
  version: z.number(),
  index: z.number(),
});

/** A service that had no replica for a while. */
export const RestartItem = z.object({
  /** `namespace/job`, or `job` in the default namespace. */
  job: z.string(),
  group: z.string(),
  /** When the replica was told to stop, by Nomad's clock. */
  stoppedAt: Instant,
  /**
   * From `stoppedAt` until Drover saw the replacement run and pass its checks. A forced drain does not wait for the
   * replacement.
   */
  gapSeconds: z.number().optional(),
});

/** What keeps a task group on its node. */
const BlockerItem = z.object({
  namespace: z.string(),
  jobId: z.string(),
  group: z.string(),
  /** A `Blocker` of disruption/moves.ts. Stored as a plain string, so that a later release can add values. */
  blocker: z.string(),
  why: z.string(),
  /** Only a change to the job or to the disruption policy removes the blocker. */
  isLasting: z.boolean().optional(),
  /** With `no-capacity`: nodes were ruled out because a CSI volume is in another zone. */
  needsZone: z.boolean().optional(),
});

/** The observations and actions that can't be read back later from AWS, Nomad, Consul or Vault. */
export const ProgressItem = z.object({
  /** The instance's lifecycle state when last read. */
  lifecycle: z.object({ state: z.string(), at: Instant }).optional(),
  /** The Raft index at which the Nomad node registered. The drain's progress applies only to that registration. */
  nodeIndex: z.number().optional(),
  /** Until when heartbeats can hold the instance's hooks. */
  hookEndsAt: Instant.optional(),
  /** The `plan.class` (disruption/plan.ts), such as `forced`, under which the drain has made its progress. */
  planClass: z.string().optional(),
  /** When the voluntary operation was allowed to begin. */
  admittedAt: Instant.optional(),
  /** The drain's extended deadline: for batch jobs, for a disk migration, or while Nomad is unavailable. */
  extendedUntil: Instant.optional(),
  ineligibleAt: Instant.optional(),
  /** Drover has cordoned the node or is about to, and lifts the cordon if the reason lapses. */
  cordoned: z.boolean().optional(),
  /**
   * join-client keeps the node cordoned until it passes the checks, even across other operations. `since` is the node's
   * `eligibilitySince`, which distinguishes this cordon from a later cordon. `since` is missing until Nomad shows the cordon.
   */
  joinCordon: z.object({ since: Instant.optional() }).optional(),
  /** An operator has asked to keep the node cordoned until this time. */
  keptUntil: Instant.optional(),
  /** The node's slot in a pool's disruption budget. Stored before the slot is taken, so that no slot is leaked. */
  slot: z.object({ pool: z.string(), takenAt: Instant.optional() }).optional(),
  /** When Auto Scaling was told to replace the instance. */
  replacedAt: Instant.optional(),
  /** The request at `replacedAt` was a termination that lowers the desired capacity. */
  decremented: z.boolean().optional(),
  /** When a server was first asked to give up its leaderships. */
  transferAt: Instant.optional(),
  /** When a server's agents were last told to leave, or to come back. */
  retiredAt: Instant.optional(),
  /** When EC2 first reported the instance as unknown. */
  goneSeenAt: Instant.optional(),
  drain: z
    .object({
      by: z.enum(["drover", "operator"]),
      startedAt: Instant,
      /** The deadline for which the drain was started or last changed. */
      forDeadlineAt: Instant,
      /** The deadline of Drover's own drain in Nomad, by Nomad's clock. Nomad then stops all remaining allocations. */
      forceAt: Instant.optional(),
      /** When to resend the drain if Nomad has not completed it although nothing is left to wait for. */
      repeatAt: Instant.optional(),
      /** Nomad was given no deadline, so it force-stops nothing. A drain that hangs at its end is given a distant deadline. */
      noDeadline: z.boolean().optional(),
    })
    .optional(),
  /** The node's jobs that are short of healthy replicas before the drain begins, and since when. */
  incomplete: z
    .array(z.object({ job: z.string(), since: Instant }))
    .readonly()
    .optional(),
  /** What the disruption check has read of Nomad's health checks, if Nomad is too slow to read them all in each pass. */
  checksRead: z
    .object({
      /** Each replica's latest result, by pass and short id. */
      results: z
        .array(
          z.object({ at: Instant, passing: z.array(z.string()), failing: z.array(z.string()) }),
        )
        .readonly(),
      /** When a pass last read a replica that had no result. */
      advancedAt: Instant,
      /** Set while replicas without a result are left. */
      unfinishedSince: Instant.optional(),
    })
    .optional(),
  /** When the services of the node were last found to survive its drain. */
  checkedAt: Instant.optional(),
  /** Since when a failing Vault has blocked the disruption check. */
  vaultWait: z.object({ since: Instant, isReported: z.boolean() }).optional(),
  /** Since when health checks that can't be read have blocked the disruption check. */
  checksWait: z.object({ since: Instant, isReported: z.boolean() }).optional(),
  /** The blockers that the latest disruption check found. */
  blockers: z.array(BlockerItem).readonly().optional(),
  /** The task groups that `singleReplica: auto` restarts, because the last check found that they can't surge. */
  unsurged: z
    .array(BlockerItem.pick({ namespace: true, jobId: true, group: true }))
    .readonly()
    .optional(),
  /** Jobs that were broken at `checkedAt`. */
  brokenJobs: z.array(z.string()).readonly().optional(),
  /**
   * Allocations whose replacements the drain need not wait for: the replacement is healthy, or the allocation was already
   * unhealthy or was only a stand-in.
   */
  settled: z.array(z.string()).readonly().optional(),
  /** Allocations that something else has moved, and whose disks were still being copied. */
  copying: z.array(z.string()).readonly().optional(),
  /** Allocations whose migrating disks have arrived. */
  copied: z.array(z.string()).readonly().optional(),
  /** Why the client garbage-collects disks before they have migrated, if that was seen during this drain. */
  diskCollection: z.string().optional(),
  /** Since when the node's agent has been unreachable, after a replacement that needs one of its disks had started. */
  unansweredSince: Instant.optional(),
  /** The decision to delay the drain after a Spot warning, and the latest end of that delay. `code` is `no-capacity`. */
  spotWait: z.object({ code: z.string(), until: Instant }).optional(),
  /** Since when the drain is suspended for replacements that start slowly. */
  suspendedAt: Instant.optional(),
  /** When the first drain of this operation began, by Nomad's clock. */
  movingSince: Instant.optional(),
  /** The task groups that Drover has scaled to two replicas, and has to scale back to one. */
  surges: z.array(SurgeItem).readonly().optional(),
  emptyAt: Instant.optional(),
  /** Equals `emptyAt` if the node's client has reported that every allocation with kept data has ended. */
  seenEmptyAt: Instant.optional(),
  /** Equals `arrivedAt` once Drover is about to terminate a node whose jobs with kept data it has stopped. Stored before the call. */
  terminatesAfter: Instant.optional(),
  /** When the node counted as evacuated: from then on, Drover does not track the allocations that have left the node. */
  arrivedAt: Instant.optional(),
  harm: z.array(HarmItem).readonly().optional(),
  restarts: z.array(RestartItem).readonly().optional(),
  /** The task groups that the drain has stopped, and that have yet to return to the node's kept volumes. */
  keptGroups: z
    .array(
      SurgeItem.pick({ namespace: true, jobId: true, group: true }).extend({
        since: Instant,
        /** Drover has reported that Nomad is not going to place it now. */
        isReported: z.boolean().optional(),
      }),
    )
    .readonly()
    .optional(),
  /** The replacement that is launched before a node with a kept volume is drained. Stored before the group's size is raised. */
  standby: z
    .object({
      since: Instant,
      id: InstanceId.optional(),
      /** The container images that it has to pull. */
      images: z.array(z.string()).readonly(),
      isReady: z.boolean().optional(),
      /** Why it is not ready, and since when. A failed call in between does not restart this time. */
      trouble: z.object({ code: z.string(), since: Instant }).optional(),
      /** It is no longer needed, and the group's size is being restored. */
      isDropped: z.boolean().optional(),
      /** The node's volume was found stuck, so it waits for the standby even if its jobs are down. */
      isForStuckVolume: z.boolean().optional(),
      protection: Protection.optional(),
    })
    .optional(),
  /** What the instance has taken over at its join. Later operations keep it. */
  takeover: z
    .object({
      /** The kept volumes that it has mounted, in its own words. */
      volumes: z.string().optional(),
      /** An instance in another zone or stuck in its shutdown, which was down, but not proven to have stopped writing. */
      unproven: InstanceId.optional(),
      /** When the join went on without that proof. */
      unprovenAt: Instant.optional(),
    })
    .optional(),
  /** When Drover last tried to tell Auto Scaling that EC2 has terminated the instance. */
  endReportedAt: Instant.optional(),
  /** The instance's volumes that are tagged for Recycle Bin. Empty if it needs none, or after a `failure`. */
  keptDisks: z
    .object({ ids: z.array(z.string()).readonly(), failure: z.string().optional() })
    .optional(),
  /** The volumes that EC2 does not delete with the instance. */
  outlivingVolumes: z.array(z.string()).readonly().optional(),
  /** The EBS snapshots of an instance with local data. */
  finalSnapshot: z
    .object({
      /** The key of the latest snapshot request, which began at `since`. */
      key: z.string(),
      since: Instant,
      /** `failed` until EC2 has accepted the request. Until then, `ids` are from the previous request. */
      state: z.enum(["unneeded", "failed", "pending", "completed"]),
      ids: z.array(z.string()).readonly(),
      failure: z.string().optional(),
    })
    .optional(),
  /**
   * The outcome with which the operation ends once the counts in `surges` are restored, unless a new intent arrives after
   * `at`.
   */
  ending: z.object({ outcome: OutcomeItem, why: z.string(), at: Instant }).optional(),
  /** The outcome of the latest request, if the operation continues for other intents. */
  concluded: z.object({ key: z.string(), outcome: OutcomeItem, why: z.string() }).optional(),
  /** Set if Drover has stopped waiting for the drain: see the outcome `gave-up`. */
  gaveUp: z.object({ at: Instant, why: z.string() }).optional(),
  /** Set if the allocations were not all moved safely: see the outcome `cut-short`. */
  cutShort: z.object({ at: Instant, why: z.string() }).optional(),
  neverJoined: z.boolean().optional(),
  join: JoinItem.optional(),
  heal: HealItem.optional(),
  /** When the node was last deregistered in Consul, and whether its agent still seemed to run. */
  consulLeft: z.object({ at: Instant, alive: z.boolean() }).optional(),
  /** The node name and host name that the instance's Nomad client has reported, if EC2 no longer showed a host name. */
  reportedNames: z.array(z.string()).readonly().optional(),
  consulRevokedAt: Instant.optional(),
  /** The Nomad nodes that the clean-up has purged. These ids identify the Consul tokens of their tasks. */
  purgedNodeIds: z.array(NomadNodeId).readonly().optional(),
  /** When Drover recorded which data, if any, has ended with the instance. */
  lossRecordedAt: Instant.optional(),
  /** When the machine was found to be gone. The clean-up follows. */
  goneAt: Instant.optional(),
  /** When the node's Vault credentials were revoked and its parameters deleted. */
  forgottenAt: Instant.optional(),
  /** The allocations at the last check, to detect which have stopped since. */
  remaining: z.array(z.string()).readonly().optional(),
  /** Other Nomad clients that may run on the instance. They are drained together with the main node. */
  otherNodes: z.array(NomadNodeId).readonly().optional(),
  /** The actions that observe mode has withheld and logged in the journal since Drover last acted. */
  would: z.array(z.string()).readonly().optional(),
});
