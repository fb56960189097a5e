import {
  paginateGetResources,
  ResourceGroupsTaggingAPIClient,
} from "@aws-sdk/client-resource-groups-tagging-api";
import { paginateListSecrets, SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import type { Config } from "../../core/contracts/config/index.ts";
import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { openClient } from "../../views/sources/aws.ts";
import { print } from "../output.ts";
import { allOf, LONG_RETRY_CONFIG, unlessGone } from "./aws.ts";
import { ObjectLockError } from "./buckets.ts";
import { type Found, KINDS, type Kind } from "./kinds.ts";

/** A resource of a deployment that outlives its stacks. */
export interface Item extends Found {
  readonly kind: Kind;
  /** AWS's error message, if the deletion has failed. */
  readonly error?: string;
}

/** All resources that outlive the stacks and provably belong to the deployment, in deletion order. */
export async function findData(config: Config): Promise<Item[]> {
  const tagged = await listTagged(config, LONG_RETRY_CONFIG);
  const secrets = await allOf(
    paginateListSecrets(
      { client: openClient(SecretsManagerClient, LONG_RETRY_CONFIG) },
      { IncludePlannedDeletion: true },
    ),
    (page) => page.SecretList,
  );
  const found = await Promise.all(
    KINDS.map(async (kind) =>
      (await kind.find({ config, tagged, secrets })).map((each) => ({ ...each, kind })),
    ),
  );
  return found.flat();
}

/**
 * Whether `--delete-data` deletes an item. Credentials that may still be in use are kept: those that are `isUnclaimed`,
 * and all those of an existing cluster that Drover was attached to, since that cluster keeps running.
 */
export function isDeletable({ kind, isUnclaimed }: Item, { cluster }: Config): boolean {
  return !kind.isCredential || (Boolean(cluster) && !isUnclaimed);
}

/**
 * Deletes the items. Credentials are deleted only once all earlier kinds are gone, so that remaining data can still be restored.
 * @param confirmed the items that the user has confirmed. Other items stay.
 * @returns the items that stay.
 */
export async function deleteData(
  items: readonly Item[],
  config: Config,
  confirmed: readonly Item[] = items,
): Promise<Item[]> {
  const left: Item[] = [];
  for (const { kind, id } of items) {
    const isConfirmed = confirmed.some((each) => each.kind === kind && each.id === id);
    if (!isConfirmed || (kind.isCredential && left.some((each) => each.kind !== kind))) {
      left.push({ kind, id });
      continue;
    }
    try {
      await kind.delete(id, config).catch(unlessGone);
      print(`Deleted the ${kind.noun} ${id}${kind.note ? ` (${kind.note})` : ""}`);
    } catch (error) {
      const { message } = error as Error;
      left.push({
        kind,
        id,
        ...(error instanceof ObjectLockError ? { lock: message } : { error: message }),
      });
    }
  }
  return left;
}

/** How many items there are of each kind. */
export function countData(items: readonly Item[]): string {
  const kinds = [...Map.groupBy(items, (item) => item.kind)];
  return kinds.map(([{ noun }, { length }]) => counted(length, noun)).join(", ");
}

/** Prints the items by kind, each with the lock or error that has prevented its deletion. */
export function printData(items: readonly Item[], { withCost = false } = {}): void {
  for (const [kind, ofKind] of Map.groupBy(items, (item) => item.kind)) {
    print(`  ${counted(ofKind.length, kind.noun)}${withCost ? `, ${kind.cost}` : ""}`);
    for (const { id, lock, error } of ofKind) {
      const why = lock ?? error;
      print(`    ${id}${why ? `: ${why}` : ""}`);
    }
  }
}

/** The ARNs of all resources with the deployment's tag. @param options of the AWS client. */
export function listTagged(config: Config, options: object): Promise<string[]> {
  const pages = paginateGetResources(
    { client: openClient(ResourceGroupsTaggingAPIClient, options) },
    { TagFilters: [{ Key: DEPLOYMENT_TAG, Values: [config.name] }] },
  );
  return allOf(pages, (page) =>
    page.ResourceTagMappingList?.flatMap(({ ResourceARN }) => ResourceARN ?? []),
  );
}
