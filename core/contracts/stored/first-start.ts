import * as z from "zod";
import { Instant } from "../util/time.ts";
import { PRODUCTS } from "./snapshots.ts";
import { LineItem, WorkItem } from "./table.ts";

/** The item with the state of a cluster's first start. Its partition holds the journal, too. */
export const FIRST_START_ITEM = { pk: "first-start", sk: "record" } as const;

/** A policy, a role or the like that is not as Drover would write it. */
const Difference = z.object({
  name: z.string(),
  /** `outdated`: edited, and Drover's own version has changed since. `failed`: a server could not be used. */
  state: z.enum(["edited", "deleted", "outdated", "failed"]),
  reason: z.string(),
});
export type Difference = z.output<typeof Difference>;

/** How far the first start of a cluster is. */
export const FirstStartItem = WorkItem.extend({
  /** The address of the server that initialises Vault. It is stored before the request is sent, and no other is asked. */
  vaultServer: z.string().optional(),
  /**
   * The Vault whose keys this first start has stored has no login yet, so no server has passed its launch hook. `lost`:
   * Consul has proved since then that the servers are new.
   */
  unusedVault: z.enum(["initialised", "lost"]).optional(),
  /** When the cluster was set up. What operators delete from then on is created again only after a restore. */
  completedAt: Instant.optional(),
  /** A restore is under way: first the servers get their snapshots, then the set-up is repeated. */
  restoring: z.enum(["servers", "set-up"]).optional(),
  /** The product whose snapshot Drover has begun to send last. */
  lastRestored: z.enum(PRODUCTS).optional(),
  /** The new Consul servers have joined the clients' gossip, so the clients' Consul needs no restart. */
  hasJoinedClients: z.boolean().optional(),
  /** The servers were told to restart Vault since then. */
  isVaultRestarted: z.boolean().optional(),
  /** When they were last told so. */
  vaultRestartedAt: Instant.optional(),
  /** The restored allocations have yet to be compared with the clients. `needsRestart`: some may have been stopped. */
  allocationCheck: z.object({ since: Instant, needsRestart: z.boolean() }).optional(),
  /** `drover restore` has chosen the snapshots that empty servers get. @default the newest */
  chosen: z.object({ notAfter: Instant, askedAt: Instant }).optional(),
  /** What Drover has created in the cluster: by name and field, the fingerprints of the values that it has written. */
  written: z.record(z.string(), z.record(z.string(), z.array(z.string()).readonly())).optional(),
  /** Vault was seen empty after the set-up, so anybody in the VPC may have initialised it since. */
  wasVaultEmpty: z.boolean().optional(),
  /** What the last comparison has found. */
  differences: z.array(Difference).optional(),
  /** The last comparison of `cluster.logins`. It stays when that section goes: a snapshot can bring logins back. */
  logins: z
    .object({
      /** `loginsVersion` of the section that was compared. */
      version: z.string(),
      differences: z.array(Difference),
      /** By part, the id of the client secret's version that it was given. The servers do not show the secret. */
      secretVersions: z.record(z.string(), z.string()).optional(),
    })
    .optional(),
});
export type FirstStartItem = z.output<typeof FirstStartItem>;

/** What the record and the journal say while there is nothing to do. */
export const SET_UP = "the cluster is set up";

/** A line of its journal. */
export const FirstStartLine = LineItem;
export type FirstStartLine = z.output<typeof FirstStartLine>;

/**
 * The names of the secrets that a cluster's servers are started with. The gossip keys are in the field `key`, the
 * management tokens in `token`, as rotate-tokens has them.
 */
export function clusterSecrets(deployment: string) {
  const named = <Name extends string>(name: Name) => `${deployment}/cluster/${name}` as const;
  return {
    consulGossipKey: named("consul-gossip-key"),
    nomadGossipKey: named("nomad-gossip-key"),
    /** `key`: the Consul tokens of the servers are derived from it. */
    serverTokenSeed: named("server-token-seed"),
    consulManagementToken: named("consul-management-token"),
    nomadManagementToken: named("nomad-management-token"),
    /** Submits the jobs of the platform. */
    nomadPlatformToken: named("nomad-platform-token"),
    consulSnapshotToken: named("consul-snapshot-token"),
    nomadSnapshotToken: named("nomad-snapshot-token"),
    /** By product, the token that is valid on empty servers until they have their snapshot. */
    restoreTokens: named("restore-tokens"),
    /** `rootToken`, and `recoveryKeys` separated by spaces. */
    vaultKeys: named("vault-keys"),
  } as const;
}
