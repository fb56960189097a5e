import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { DescribeInstanceTypeOfferingsCommand, EC2Client } from "@aws-sdk/client-ec2";
import { type Document, parseDocument, type YAMLMap, type YAMLSeq } from "yaml";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { withSoftware } from "../../infra/machines/software.ts";
import { openClient } from "../../views/sources/aws.ts";
import { findRegion, readCaller } from "../caller.ts";
import { askOptional } from "../input.ts";
import { warnOfOldSoftware } from "../old-software.ts";
import { print, printError } from "../output.ts";
import {
  type AlarmOptions,
  addDisruption,
  alarmsOf,
  readEmails,
  withSchema,
  writeConfig,
} from "./file.ts";
import { findOperator, orPlaceholder } from "./operators.ts";

/** What is known about a new cluster. The rest comes from an example. */
interface NewCluster extends AlarmOptions {
  readonly name: string;
  readonly account?: string | undefined;
  readonly region?: string | undefined;
  readonly zones?: readonly string[] | undefined;
  readonly production?: boolean | undefined;
  readonly operator?: readonly string[] | undefined;
  /** Skips all prompts. */
  readonly yes?: boolean | undefined;
}

/** Prints the configuration of a new cluster without asking AWS. Advice goes to standard error. */
export function printNewCluster(given: NewCluster): void {
  const region = process.env.AWS_REGION ?? process.env.AWS_DEFAULT_REGION;
  print(withSchema(describe({ ...given, region }), "").trimEnd());
  printWarnings(given);
}

function printWarnings(given: NewCluster): void {
  printMissingFields(given);
  warnOfOldSoftware(parseWritten(readExample(given.production).toJS(), "the example"));
}

/** Writes the configuration of a new cluster. */
export async function writeNewCluster(given: NewCluster, output: string): Promise<void> {
  // A script may have a terminal, too, so --yes and --account also suppress the prompt.
  const mayAsk = !given.alarmTopic && !given.yes && !given.account;
  const email = given.alarmEmail ?? (mayAsk ? await askForEmail() : undefined);
  const known = await fillInFromAws({ ...given, alarmEmail: email });
  writeConfig(output, describe(known));
  printWarnings(known);
  print(describeWrittenFile(known, output));
}

/**
 * Writes the configuration, and prints exactly what a redirection would get. A failed write is only a warning, since a caller
 * that only reads the output may be in a read-only folder.
 */
export async function writeAndPrintNewCluster(given: NewCluster, output: string): Promise<void> {
  printNewCluster(given);
  const known = await fillInFromAws(given);
  try {
    writeConfig(output, describe(known));
    printError(describeWrittenFile(known, output));
  } catch (error) {
    printError(`warning: ${output} was not written: ${(error as Error).message}`);
  }
}

/**
 * Fills in the Region from the shell. Unless `--account` was given, the account and the operator come from the user's
 * credentials. The zones are looked up only if the credentials are for the target account.
 */
async function fillInFromAws(given: NewCluster): Promise<NewCluster> {
  const found = (await findRegion()) ?? process.env.AWS_DEFAULT_REGION;
  const base = readExample(given.production);
  const region = found ?? String(base.get("region"));
  if (!found) printError(`No AWS Region is set, so the file uses ${region}.`);
  process.env.AWS_REGION = region;
  const caller = await readCaller().catch(() => undefined);
  const account = caller?.split(":")[4];
  // Zone letters differ between accounts, so look them up only with credentials for the target account.
  const zones =
    caller && account === (given.account ?? account) ? await findZones(base) : undefined;
  const ofCaller = caller &&
    !given.account && {
      account,
      operator: given.operator ?? [(await findOperator(caller)) ?? []].flat(),
    };
  return { ...given, region, zones, ...ofCaller };
}

function describeWrittenFile({ production, region }: NewCluster, output: string): string {
  return production
    ? `wrote ${output}: a cluster for production in ${region}, with three servers`
    : `wrote ${output}: a small test cluster in ${region}, with one server`;
}

/** Says what the user still has to fill in. */
function printMissingFields(given: NewCluster): void {
  if (!given.account) printError("Put your AWS account ID into the file before you deploy it.");
  if (!alarmsOf(given))
    printError("Alarms reach nobody: put an address into alarms.emails, or pass --alarm-email.");
  if (given.production) printError("Put your domain and its hosted zone into platform.ingress.");
}

/** @returns undefined without a terminal, or without an answer. */
async function askForEmail(): Promise<string[] | undefined> {
  const answer = await askOptional("An e-mail address for alarms (Enter for none)");
  return answer ? readEmails([answer]) : undefined;
}

/** The example without its heading. Its references to the manual become commands, since the user has no checkout. */
function readExample(production = false): Document {
  const file = resolve(
    import.meta.dirname,
    `../../examples/${production ? "production" : "small"}.yaml`,
  );
  const text = readFileSync(file, "utf8").replace(/^(#.*\n)+|^ *# multiRegionSealKey.*\n/gm, "");
  return parseDocument(text.replace(/docs\/tasks\/([\w-]+)\.md/g, '"drover docs $1"'));
}

/** The letters of three zones that offer the example's instance type; undefined if EC2 does not say. */
async function findZones(example: Document): Promise<string[] | undefined> {
  const type = String(example.getIn(["cluster", "servers", "instanceType"]));
  const Filters = [{ Name: "instance-type", Values: [type] }];
  const answer = await openClient(EC2Client)
    .send(new DescribeInstanceTypeOfferingsCommand({ LocationType: "availability-zone", Filters }))
    .catch(() => undefined);
  // Local Zones have longer names, such as us-east-1-bos-1a.
  const letters = (answer?.InstanceTypeOfferings ?? []).flatMap(
    ({ Location = "" }) => /^[a-z]+(?:-[a-z]+)+-\d([a-z])$/.exec(Location)?.[1] ?? [],
  );
  return letters.length > 0 ? letters.sort().slice(0, 3) : undefined;
}

/** The text of a new cluster's configuration. */
export function describe(given: NewCluster): string {
  const { name, account, region, zones, production, operator = [] } = given;
  const file = readExample(production);
  const alarms = alarmsOf(given);
  for (const [field, value] of Object.entries({ name, account, region, alarms })) {
    if (value) file.set(field, value);
  }
  if (zones) file.setIn(["cluster", "network", "zones"], file.createNode(zones, { flow: true }));
  setWithComment(file, ["nomadDatacenter"], "dc1", "what your jobs name in `datacenters`");
  setWithComment(file, ["multiRegionSealKey"], true, "can't be changed after the first deployment");
  const zone = zones?.[0] ?? "a";
  const pools = file.getIn(["cluster", "pools"]) as YAMLSeq<YAMLMap>;
  for (const pool of pools.items) if (pool.has("zone")) pool.set("zone", zone);
  if (!production) {
    addPolicies(file);
    pools.comment = DATABASE_POOL_COMMENT.replace("ZONE", zone);
  }
  file.setIn(["runbooks", "principals"], orPlaceholder(operator, String(file.get("account"))));
  const config = withSoftware(parseWritten(file.toJS(), "the options of drover init"));
  const software = file.createNode(config.cluster?.software);
  software.commentBefore = " Pinned, so that another release of Drover changes none of them.";
  file.setIn(["cluster", "software"], software);
  const what = production ? "a cluster for production" : "a cheap test cluster";
  const head = `# Written by drover init: ${what}. "drover docs configuration" describes every field.\n`;
  return `${head}${file.toString({ flowCollectionPadding: false, lineWidth: 0 })}`;
}

/** Adds the production example's policies for unattended operation to the small example. */
function addPolicies(file: Document): void {
  const pool = ["pools", 0];
  const production = readExample(true);
  file.setIn(["cluster", ...pool, "capacity"], production.getIn(["cluster", ...pool, "capacity"]));
  file.setIn(["cluster", ...pool, "heal"], production.getIn(["cluster", ...pool, "heal"]));
  addDisruption(file, ["cluster", ...pool]);
  setWithComment(
    file,
    [...pool, "disruption", "rebalance"],
    true,
    "moves a replica when all replicas of a service are on one node or in one zone",
  );
  const patching = production.getIn(["cluster", "servers", "patching"]) as YAMLMap;
  file.setIn(["cluster", "servers", "patching"], patching);
  file.setIn(["cluster", ...pool, "patching"], file.createAlias(patching));
}

const DATABASE_POOL_COMMENT = ` A pool for a database. Its disk outlives the instance, and has hourly backups: "drover docs database".
 - name: database
   zone: ZONE
   instanceTypes: [t4g.medium]
   minSize: 1
   maxSize: 1
   patching: *patching
   disruption: {singleReplica: auto}
   volumes: [{name: database, gigabytes: 20, keep: true, backupHours: 1}]`;

/** Sets a field of the section `cluster`, with a comment. */
function setWithComment(
  file: Document,
  path: readonly (string | number)[],
  value: string | boolean,
  comment: string,
): void {
  const node = Object.assign(file.createNode(value), { comment: ` ${comment}` });
  file.setIn(["cluster", ...path], node);
}
