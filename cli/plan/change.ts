import type { Config } from "../../core/contracts/config/index.ts";
import type { ServiceRow } from "../../core/contracts/stored/services.ts";
import type { RunningVersions } from "../../core/contracts/versions.ts";
import type { DeploymentRecord } from "../deploy/record.ts";

/** From the best to the worst. */
export const VERDICTS = ["safe", "warning", "confirm", "refused"] as const;
export type Verdict = (typeof VERDICTS)[number];

/** What a change does to machines, services and data. */
export interface Effect {
  readonly verdict: Verdict;
  /** The effect in whole sentences. For a refusal, the last sentence says what to do instead. */
  readonly effect: string;
  /** How many instances Auto Scaling terminates, because the group's new maximum is below its current size. */
  readonly terminates?: number;
}

export interface Change extends Effect {
  /** A field such as `cluster.pools.db.maxSize`, or a resource such as `Platform/Files`. `--confirm` takes it. */
  readonly path: string;
  /** The two values, as in `3 → 1`. For a resource: `removed`, `replaced` or `imported`. */
  readonly edit: string;
  /** The old value of a field, if it has one. */
  readonly from?: unknown;
  /** The new value of a field, if it has one. */
  readonly to?: unknown;
}

export const safe = (effect: string): Effect => ({ verdict: "safe", effect });
export const warning = (effect: string): Effect => ({ verdict: "warning", effect });
export const confirm = (effect: string): Effect => ({ verdict: "confirm", effect });
export const refused = (effect: string): Effect => ({ verdict: "refused", effect });

export function worstOf(effects: readonly Effect[]): Verdict {
  return VERDICTS.findLast((each) => effects.some(({ verdict }) => verdict === each)) ?? "safe";
}

/** The current state of an Auto Scaling group, which may differ from its template. */
export interface RunningGroup {
  readonly minSize: number;
  readonly maxSize: number;
  readonly desired: number;
  readonly instances: readonly { readonly id: string; readonly state: string }[];
  /** Whether all its instances have the launch template's current version. */
  readonly isRolled: boolean;
}

/** The live state of a deployment, as read from AWS. Where a fact is missing, a plan assumes the worst. */
export interface Facts {
  /** For each Auto Scaling group that exists: its instances in every state, or its desired capacity if that is more. */
  readonly sizes?: ReadonlyMap<string, number> | undefined;
  readonly groups?: ReadonlyMap<string, RunningGroup> | undefined;
  /** The release of the deployed functions. */
  readonly release?: string | undefined;
  /** Who deployed last, and which stacks that deployment left undeployed. */
  readonly last?: DeploymentRecord["last"];
  readonly services?: readonly ServiceRow[] | undefined;
  /** The versions of Nomad, Consul and Vault that are running. */
  readonly running?: RunningVersions | undefined;
  /** The ARNs of all resources with the deployment's tag. */
  readonly tagged?: readonly string[] | undefined;
  /**
   * The deployment's EBS volumes with `keep: true`, each with its `keptVolumeKey`. Read only if the file has such a
   * volume.
   */
  readonly keptVolumes?:
    | readonly { readonly id: string; readonly key: string; readonly hasData?: boolean }[]
    | undefined;
  /** For a new deployment: the names of the other deployments in its Region. */
  readonly neighbours?: readonly string[] | undefined;
  /** The other deployments that already manage a group which this deployment is about to take. */
  readonly otherManagers?: readonly string[] | undefined;
  /** For a new deployment: an IAM role that it needs, and that exists already. */
  readonly takenRole?: string | undefined;
}

/** Two configurations of one deployment. */
export interface Comparison {
  readonly before: Config;
  readonly after: Config;
  readonly facts: Facts;
}

/** A field whose value differs. */
export interface Edit extends Comparison {
  readonly from: unknown;
  readonly to: unknown;
  /** The name of the list entry that contains the field, such as a pool or a team. */
  readonly entry: string;
  /** Whether that entry is new. Then `from` is the field's default, and `before` lacks the entry. */
  readonly isNewEntry?: boolean;
}

/** @returns undefined if the edit changes nothing, such as a default that is now written out. */
export interface Rule {
  (edit: Edit): Effect | undefined;
  /** The fields of a section that this rule judges together. */
  readonly fields?: readonly string[];
}

/** The rules by field path. A plain `Effect` is a rule whose result is the same for all valid values. */
export type Rules = Readonly<Record<string, Effect | Rule>>;
