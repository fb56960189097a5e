import * as z from "zod";
import { Instant } from "../util/time.ts";
import { PRODUCTS } from "./snapshots.ts";
import { LineItem, WorkItem } from "./table.ts";

/** The item with the state of a cluster's first start. Its partition holds the journal, too. */
export const FIRST_START_ITEM = { pk: "first-start", sk: "record" } as const;

/** A policy, role, secret or similar object that differs from what Drover would write. */
const Difference = z.object({
  name: z.string(),
  /** `outdated`: edited, and Drover's own version has changed since. `failed`: a server or a secret could not be used. */
  state: z.enum(["edited", "deleted", "outdated", "failed"]),
  reason: z.string(),
  /** The repair, if it is not the usual one for the state. */
  fix: z.string().optional(),
});
export type Difference = z.output<typeof Difference>;

/** The progress of a cluster's first start. */
export const FirstStartItem = WorkItem.extend({
  /** The address of the server that initialises Vault. Stored before the request is sent, so that no second server is asked. */
  vaultServer: z.string().optional(),
  /**
   * Set from the moment this first start has stored Vault's keys until that Vault has a login. In that time no server can
   * have passed its launch hook. `lost`: Consul has since shown that the servers are new, so the Vault to which the keys
   * belong no longer exists.
   */
  unusedVault: z.enum(["initialised", "lost"]).optional(),
  /** When the cluster was set up. After that, objects that operators delete are recreated only after a restore. */
  completedAt: Instant.optional(),
  /** A restore is under way: first the servers get their snapshots, then the set-up is repeated. */
  restoring: z.enum(["servers", "set-up"]).optional(),
  /** The product whose restore Drover started most recently. */
  lastRestored: z.enum(PRODUCTS).optional(),
  /** The new Consul servers have joined the clients' gossip, so the clients' Consul needs no restart. */
  hasJoinedClients: z.boolean().optional(),
  /** The servers have been told to restart Vault since `lastRestored` was set. */
  isVaultRestarted: z.boolean().optional(),
  /** When the servers were last told to restart Vault. */
  vaultRestartedAt: Instant.optional(),
  /** The restored allocations have yet to be compared with the clients. `needsRestart`: some may have been stopped. */
  allocationCheck: z.object({ since: Instant, needsRestart: z.boolean() }).optional(),
  /** The snapshots that `drover restore` has chosen for empty servers. @default the newest */
  chosen: z.object({ notAfter: Instant, askedAt: Instant }).optional(),
  /** Fingerprints of the values that Drover has written in the cluster, by object name and field. */
  written: z.record(z.string(), z.record(z.string(), z.array(z.string()).readonly())).optional(),
  /** Vault was seen empty after the set-up, so anybody in the VPC may have initialised it since. */
  wasVaultEmpty: z.boolean().optional(),
  /** What the last comparison has found. */
  differences: z.array(Difference).optional(),
  /** The last comparison of `cluster.logins`. Kept when that section is removed, because a restore can bring logins back. */
  logins: z
    .object({
      /** `loginsVersion` of the section that was compared. */
      version: z.string(),
      differences: z.array(Difference),
      /** For each part, the version id of the client secret that it was given. The servers do not reveal the secret itself. */
      secretVersions: z.record(z.string(), z.string()).optional(),
    })
    .optional(),
});
export type FirstStartItem = z.output<typeof FirstStartItem>;

/** What the record and the journal say while there is nothing to do. */
export const SET_UP = "the cluster is set up";

/** A line of the first start's journal. */
export const FirstStartLine = LineItem;
export type FirstStartLine = z.output<typeof FirstStartLine>;

/**
 * The names of the secrets with which a cluster's servers start. Gossip keys are in the field `key` and management tokens in
 * `token`, the same format that rotate-tokens uses.
 */
export function clusterSecrets(deployment: string) {
  const named = <Name extends string>(name: Name) => `${deployment}/cluster/${name}` as const;
  return {
    consulGossipKey: named("consul-gossip-key"),
    nomadGossipKey: named("nomad-gossip-key"),
    /** The field `key` is the seed from which the servers' Consul tokens are derived. */
    serverTokenSeed: named("server-token-seed"),
    consulManagementToken: named("consul-management-token"),
    nomadManagementToken: named("nomad-management-token"),
    /** Submits the jobs of the platform. */
    nomadPlatformToken: named("nomad-platform-token"),
    consulSnapshotToken: named("consul-snapshot-token"),
    nomadSnapshotToken: named("nomad-snapshot-token"),
    /** For each product, the token that is valid on empty servers until their snapshot is restored. */
    restoreTokens: named("restore-tokens"),
    /** `rootToken`, and `recoveryKeys` separated by spaces. */
    vaultKeys: named("vault-keys"),
  } as const;
}

/** The root credentials, each as its secret and field. Restored servers accept only the values of their snapshots. */
export function rootCredentials(
  names: ReturnType<typeof clusterSecrets>,
): readonly { readonly secret: string; readonly field: string }[] {
  return [
    { secret: names.consulManagementToken, field: "token" },
    { secret: names.nomadManagementToken, field: "token" },
    { secret: names.vaultKeys, field: "rootToken" },
  ];
}
