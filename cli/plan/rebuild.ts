import { sealKeyAlias } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { providersOf } from "../../core/contracts/config/logins.ts";
import { isPublished, secretNameOf } from "../../core/contracts/config/rotation.ts";
import { clusterSecrets, rootCredentials } from "../../core/contracts/stored/first-start.ts";
import { PRODUCTS, snapshotBucket, TITLES } from "../../core/contracts/stored/snapshots.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { property, resourcesOf, type StackTemplate } from "../deploy/assembly.ts";
import { type Change, type Effect, refused, warning } from "./change.ts";
import type { FactsWithRemains, Remains } from "./remains.ts";
import { SEAL_KEY_CHANGED } from "./rules/cluster.ts";

/** Judges a new cluster by what a destroyed one has left: it must either rebuild that cluster, or find none of its data. */
export function judgeRebuild(
  config: Config,
  deployed: readonly StackTemplate[],
  facts: FactsWithRemains,
): Change[] {
  const to = config.cluster?.sealKeyArn;
  const effect = changesDeployedKey(config, deployed)
    ? SEAL_KEY_CHANGED
    : judgeSealKey(config, facts);
  if (!effect) return [];
  return [
    { path: "cluster.sealKeyArn", edit: to ?? "not set", to, ...effect },
    ...(to ? findUnimportable(config, facts) : []),
  ];
}

/** Without the deployed configuration, the alias still shows the key: an ARN, or a reference to the stack's own key. */
function changesDeployedKey(
  { name, cluster }: Config,
  deployed: readonly StackTemplate[],
): boolean {
  return resourcesOf(deployed, "KMS::Alias")
    .filter((alias) => property(alias, "AliasName") === sealKeyAlias(name))
    .map((alias) => property(alias, "TargetKeyId"))
    .some((target) => (typeof target === "string" ? target : undefined) !== cluster?.sealKeyArn);
}

function judgeSealKey(
  config: Config,
  { remains, remainsDenial }: FactsWithRemains,
): Effect | undefined {
  const arn = config.cluster?.sealKeyArn;
  if (remainsDenial) {
    const why = `Drover can't see what a former cluster ${config.name} has left: ${remainsDenial}.`;
    return arn
      ? refused(`${why} Rebuild it with an administrator's credentials.`)
      : warning(`${why} If there was one, a new seal key can't decrypt its data.`);
  }
  if (!remains) return undefined;
  if (!arn) return judgeNewKey(config, remains);
  const obstacle =
    describeUnusableKey(arn, config, remains) ?? describeMissingData(config, remains);
  if (obstacle) return refused(obstacle);
  const oldest = new Date(Math.min(...remains.snapshots.map(({ at }) => at.getTime())));
  return warning(
    `The cluster is rebuilt from its snapshots of ${formatTime(oldest)}, with a new CA. Their jobs start again, and tokens that were revoked since then are valid again.`,
  );
}

/** A key alone is no reason to refuse: a first deployment that was rolled back leaves one, too. */
function judgeNewKey({ name }: Config, remains: Remains): Effect | undefined {
  if (remains.secrets.length === 0 && remains.snapshots.length === 0) return undefined;
  return refused(
    `A former cluster ${name} has left its data, which a new seal key can't decrypt. ${suggestKey(remains)} To start empty, first run drover destroy --delete-data.`,
  );
}

function describeUnusableKey(
  arn: string,
  { name, region }: Config,
  remains: Remains,
): string | undefined {
  const key = fittingKeys(remains).find((each) => each.arn === arn);
  if (!key)
    return `This is not the key that has sealed the data of ${name} in ${region}. ${suggestKey(remains)}`;
  if (key.state === "Enabled") return undefined;
  const commands = [
    ...(key.state.endsWith("Deletion") ? ["cancel-key-deletion"] : []),
    "enable-key",
  ].map((command) => `aws kms ${command} --region ${region} --key-id ${arn}`);
  return `The key's state is ${key.state}. To get it back, run: ${commands.join(" && ")}`;
}

function describeMissingData(config: Config, { secrets, snapshots }: Remains): string | undefined {
  const missing = [
    ...PRODUCTS.filter((product) => !snapshots.some((each) => each.product === product)).map(
      (product) => `a snapshot of ${TITLES[product]} in ${snapshotBucket(config)}`,
    ),
    ...rootCredentials(clusterSecrets(config.name)).flatMap(({ secret }) =>
      secrets.some(({ name }) => name === secret) ? [] : `the secret ${secret}`,
    ),
  ];
  if (missing.length === 0) return undefined;
  return `The rebuild lacks ${missing.join(", ")}. Bring that back. Or, to start empty, run drover destroy --delete-data and remove this setting.`;
}

/** Leaves out the keys of failed deployments: those newer than Vault's snapshot, and those replaced before the first start. */
function fittingKeys({ sealKeys, snapshots, secrets }: Remains): Remains["sealKeys"] {
  const vault = snapshots.find(({ product }) => product === "vault");
  const keys = sealKeys.filter(({ createdAt }) => !vault || createdAt <= vault.at);
  const beforeFirstStart = keys.filter(
    (key) =>
      secrets.length > 0 &&
      secrets.every(({ createdAt }) => createdAt && key.createdAt <= createdAt),
  );
  return keys.filter((key) => !beforeFirstStart.some(({ createdAt }) => createdAt > key.createdAt));
}

function suggestKey(remains: Remains): string {
  const keys = fittingKeys(remains).map(
    ({ arn, state, createdAt }) => `${arn} (${state}, created ${formatTime(createdAt)})`,
  );
  return `To rebuild the cluster, set cluster.sealKeyArn to ${keys.join(" or ") || "its seal key, which Drover has not found"}.`;
}

/** The retained resources that no stack imports. Creating them again would fail halfway through the rebuild. */
function findUnimportable(
  { cluster, rotate }: Config,
  { tagged = [], remains }: FactsWithRemains,
): Change[] {
  const secrets = (rotate?.of ?? [])
    .filter(isPublished)
    .filter(({ make, secret }) => make && tagged.map(secretNameOf).includes(secret))
    .map(({ name, secret }) => ({
      path: `rotate.of.${name}.make`,
      ...refused(`The secret ${secret} was retained. To use it, leave out make.`),
    }));
  const providers = providersOf(cluster?.logins)
    .filter(({ provider }) => provider !== "oidc" && cluster?.logins?.[provider].createIamProvider)
    .filter(({ issuer }) =>
      remains?.providers.some((arn) => arn.endsWith(issuer.replace("https://", ":oidc-provider/"))),
    )
    .map(({ provider, issuer }) => ({
      path: `cluster.logins.${provider}.createIamProvider`,
      ...refused(`The IAM provider of ${issuer} was retained. To use it, set this to false.`),
    }));
  return [...secrets, ...providers].map((change) => ({ ...change, edit: "exists" }));
}
