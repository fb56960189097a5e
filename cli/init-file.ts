import { readFileSync, writeFileSync } from "node:fs";
import { dirname, relative, resolve } from "node:path";
import { DescribeInstanceTypeOfferingsCommand, EC2Client } from "@aws-sdk/client-ec2";
import { type Document, parseDocument } from "yaml";
import { parseWritten } from "../core/contracts/config/index.ts";
import { withSoftware } from "../infra/machines/software.ts";
import { findRegion, readCaller } from "./caller.ts";
import { findOperator, orPlaceholder } from "./init-operators.ts";
import { print, printError } from "./output.ts";

/** What is known about a new cluster. The rest comes from the example of a small one. */
interface NewCluster {
  readonly name: string;
  readonly account?: string | undefined;
  readonly region?: string | undefined;
  readonly zones?: readonly string[] | undefined;
  readonly alarmTopic?: string | undefined;
  readonly operator?: readonly string[] | undefined;
}

const EXAMPLE = resolve(import.meta.dirname, "../examples/small.yaml");
const SCHEMA = resolve(import.meta.dirname, "../docs/configuration.schema.json");

/** Writes a configuration, never over a file that exists. */
export function writeConfig(output: string, text: string): void {
  writeFileSync(output, withSchema(text, dirname(output)), { flag: "wx" });
}

/** Gives the group or pool at this path the disruption policy of a new configuration, with its explanation. */
export function addDisruption(file: Document, path: readonly (string | number)[]): void {
  const policy = file.createNode({ singleReplica: "auto", finalSnapshot: { keepDays: 14 } });
  policy.commentBefore = DISRUPTION;
  file.setIn([...path, "disruption"], policy);
}

const DISRUPTION = ` In a voluntary drain of a node, a service with one replica gets a second one first if its job
 deploys with a canary. Any other is restarted on another node, and is down meanwhile. With "block" it
 keeps its node instead. So do host paths and host volumes, until a rule gives their data up; a restart begins
 with an empty allocation folder. Before an instance with such data ends, Drover takes EBS snapshots of it,
 which are charged by size: "drover docs local-data".`;

/** With this line, editors complete and explain the fields. */
function withSchema(text: string, folder: string): string {
  return `# yaml-language-server: $schema=${relative(folder, SCHEMA)}\n${text}`;
}

/** Prints the configuration of a new cluster without asking AWS. Advice goes to standard error. */
export function printNewCluster(given: NewCluster): void {
  const region = process.env.AWS_REGION ?? process.env.AWS_DEFAULT_REGION;
  print(withSchema(describe({ ...given, region }), "").trimEnd());
}

/** Writes the configuration of a new cluster. Unless an account is given, it is for the user's credentials. */
export async function writeNewCluster(given: NewCluster, output: string): Promise<void> {
  const region = (await findRegion()) ?? process.env.AWS_DEFAULT_REGION;
  const small = parseDocument(readFileSync(EXAMPLE, "utf8"));
  const example = String(small.get("region"));
  if (!region) printError(`No Region is set, so the file names ${example}.`);
  process.env.AWS_REGION = region ?? example;
  const caller = given.account ? undefined : await readCaller().catch(() => undefined);
  const ofCaller = caller && {
    account: caller.split(":")[4],
    operator: given.operator ?? [(await findOperator(caller)) ?? []].flat(),
    zones: await findZones(small),
  };
  writeConfig(output, describe({ ...given, region, ...ofCaller }));
  print(`wrote ${output}: a small cluster for trials in ${region ?? example}, with one server`);
}

/** The letters of three zones that offer the example's instance type; undefined if EC2 does not say. */
async function findZones(example: Document): Promise<string[] | undefined> {
  const type = String(example.getIn(["cluster", "servers", "instanceType"]));
  const Filters = [{ Name: "instance-type", Values: [type] }];
  const answer = await new EC2Client({})
    .send(new DescribeInstanceTypeOfferingsCommand({ LocationType: "availability-zone", Filters }))
    .catch(() => undefined);
  // Local Zones have longer names, such as us-east-1-bos-1a.
  const letters = (answer?.InstanceTypeOfferings ?? []).flatMap(
    ({ Location = "" }) => /^[a-z]+(?:-[a-z]+)+-\d([a-z])$/.exec(Location)?.[1] ?? [],
  );
  return letters.length > 0 ? letters.sort().slice(0, 3) : undefined;
}

/** The text of a new cluster's configuration. */
export function describe({
  name,
  account,
  region,
  zones,
  alarmTopic,
  operator = [],
}: NewCluster): string {
  const file = parseDocument(readFileSync(EXAMPLE, "utf8").replace(/^(#.*\n)+/, ""));
  const alarms = alarmTopic && { topicArn: alarmTopic };
  for (const [field, value] of Object.entries({ name, account, region, alarms })) {
    if (value) file.set(field, value);
  }
  if (zones) file.setIn(["cluster", "network", "zones"], file.createNode(zones, { flow: true }));
  const explain = (
    path: readonly (string | number)[],
    value: string | boolean,
    comment: string,
  ): void =>
    file.setIn(
      ["cluster", ...path],
      Object.assign(file.createNode(value), { comment: ` ${comment}` }),
    );
  explain(["nomadDatacenter"], "dc1", "what your jobs name in `datacenters`");
  explain(["multiRegionSealKey"], true, "can't be changed after the first deployment");
  file.setIn(["cluster", "pools", 0, "capacity"], file.createNode({}, { flow: true }));
  addDisruption(file, ["cluster", "pools", 0]);
  explain(
    ["pools", 0, "disruption", "rebalance"],
    true,
    "moves a replica when all of a service's are on one node or in one zone",
  );
  file.setIn(["runbooks", "principals"], orPlaceholder(operator, String(file.get("account"))));
  const { cluster } = withSoftware(parseWritten(file.toJS(), "what drover init was told"));
  const software = file.createNode(cluster?.software);
  software.commentBefore = " Pinned, so that another release of Drover changes none of them.";
  file.setIn(["cluster", "software"], software);
  if (!account) printError("Put your AWS account into the file before you deploy it.");
  return `${HEAD}${file.toString({ flowCollectionPadding: false })}`;
}

const HEAD = `# Written by drover init: a cheap cluster for trials. "drover docs configuration" describes every field.\n`;
