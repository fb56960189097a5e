import * as z from "zod";
import { NomadNodeId } from "../ids.ts";
import { Instant } from "../util/time.ts";
import { PRODUCTS } from "./snapshots.ts";

/** The progress of a node that heals. */
export const HealItem = z.object({
  /** What is wrong, and since when the node has been this unhealthy or worse. */
  condition: z
    .object({
      verdict: z.string(),
      since: Instant,
      /** When this exact verdict was first seen. */
      seenAt: Instant,
      confirmedAt: Instant.optional(),
      /** Most of the pool was healthy when the condition was confirmed, so the problem is specific to this node. */
      isOwn: z.boolean().optional(),
    })
    .optional(),
  /** When the node recovered from node-specific problems. */
  recoveries: z.array(Instant).readonly().optional(),
  /** When Drover last gave up waiting for a server's replacement that it had ordered. */
  replacementFailedAt: Instant.optional(),
  /** The task drivers that were unhealthy at the last check. */
  drivers: z.array(z.string()).readonly().optional(),
  /** The node once had a Consul token, and the token was missing at the last check. */
  isTokenLost: z.boolean().optional(),
  /** The jobs that fail because of the node, and since when Drover has known that. */
  tasks: z
    .object({
      since: Instant,
      jobs: z.array(z.string()).readonly(),
      /** The evidence that the node is the cause, as a clause. */
      evidence: z.string(),
      /** A probe has failed. Otherwise the verdict is based on failed task starts. */
      isProbed: z.boolean().optional(),
    })
    .optional(),
  /** The node's latest probe. `at` identifies its run, and is stored before the run is submitted. */
  probe: z
    .object({
      at: Instant,
      /** The jobs that showed symptoms at `at`. */
      jobs: z.array(z.string()).readonly(),
      /** Missing while the probe runs. `unavailable`: the probe could not run, which says nothing about the node. */
      result: z.enum(["passed", "failed", "unavailable"]).optional(),
      /** When healing lifted its cordon, so that Nomad can place this probe. */
      liftedAt: Instant.optional(),
      /** Drover has reported that the node's probe can't run. */
      isReported: z.boolean().optional(),
    })
    .optional(),
  /** The short id of the allocation that healing has stopped. The node stays cordoned until Nomad has replaced the allocation. */
  moving: z.object({ id: z.string(), at: Instant }).optional(),
  /** This operation has moved a replica. */
  hasMoved: z.boolean().optional(),
  /**
   * The running replicas that fail their checks, by their short ids, and since when Drover has seen that. `isUnlisted`: Consul
   * does not list the node.
   */
  failingChecks: z
    .array(z.object({ id: z.string(), since: Instant, isUnlisted: z.literal(true).optional() }))
    .readonly()
    .optional(),
  /**
   * Healing has cordoned the node. `since` is the node's `eligibilitySince`, which distinguishes this cordon from a later
   * cordon.
   */
  cordon: z.object({ since: Instant.optional() }).optional(),
  /** Drover has reported which allocation uses the most of the node's full disk. */
  isDiskExplained: z.boolean().optional(),
  /** The verdict that was last logged in the journal. */
  told: z.string().optional(),
  /** The last seen Nomad leader and term, and when they changed. */
  leader: z.object({ who: z.string(), changedAt: Instant.optional() }).optional(),
  /** The Nomad node that healing purges because its machine is dead, until its client is back. */
  purgedNodeId: NomadNodeId.optional(),
  purgedAt: Instant.optional(),
  /** A server's failing agents: how often each was restarted, and when its next restart is due. */
  failingAgents: z
    .array(z.object({ product: z.enum(PRODUCTS), restarts: z.number(), dueAt: Instant }))
    .readonly()
    .optional(),
  /** Since when the host of a cluster's only server has been down, and the complete EBS snapshots of its disk. */
  hostFailure: z
    .object({
      since: Instant,
      seenAt: Instant.optional(),
      savedAs: z.array(z.string()).readonly().optional(),
    })
    .optional(),
  /** The restart of the node's agents. Stored before the command is sent, so that a crash does not cause a second restart. */
  restart: z
    .object({
      plannedAt: Instant,
      commandId: z.string().optional(),
      result: z.string().optional(),
      endedAt: Instant.optional(),
    })
    .optional(),
  /** The node was eligible before its agents were restarted. */
  wasEligible: z.boolean().optional(),
  /** The circuit breaker has allowed this node's replacement, although too much of the pool is unhealthy. */
  isLetThrough: z.boolean().optional(),
  /** When a job first blocked the node's replacement. */
  blockedAt: Instant.optional(),
  /** When Drover reported that only an operator can unblock the node's replacement. */
  blockReportedAt: Instant.optional(),
  /** The reboot of a hung host with local data. Stored before the request, and then without `isAccepted`. */
  reboot: z.object({ at: Instant, isAccepted: z.boolean().optional() }).optional(),
  /** When healing last found that it has to keep this down node for its data. Set once that is reported. */
  keptForDataAt: Instant.optional(),
  /** Since when the next restart waits for a migrating disk. */
  diskWaitSince: Instant.optional(),
  /** When drain-client was asked to replace the node, and took over its slot in the disruption budget. */
  handedOverAt: Instant.optional(),
});
