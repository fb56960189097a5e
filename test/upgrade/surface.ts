import { globSync, readFileSync, rmSync } from "node:fs";
import { basename, join } from "node:path";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient, PutCommand } from "@aws-sdk/lib-dynamodb";
import { Command } from "commander";
import * as z from "zod";

/**
 * The names that users and stored data rely on. The same code reads them from a release and from today's source. It
 * finds exports by their names, so files may move. The CDK and the models are slow to load, so each is imported where
 * it is needed.
 */

/** A name, and where it is valid: `["drover status", "--json"]`. */
export type Name = readonly [place: string, name: string];

/** Names that today's schemas need not have, each with its reason. */
const RETIRED = new Set([
  // A migration renames it.
  "rotation message.ask.kind: =tidy",
  // No release has ever queued it: Secrets Manager calls the function directly.
  "rotation message.ask.by: =secrets-manager",
  // The table of events checks these instead of the schema, and deployed.jsonl has them.
  "rotation request.source: =drover.rotation",
  "rotation request.detail-type: =Rotation Requested",
]);

/** A page of the manual may move. manual.test.ts checks what has to stay. */
const PAGE = /^files: docs\/.+\.md$/;

/** What was required may have become optional, but not the other way round. */
export async function missing(
  released: string[][],
  ...sources: (AsyncIterable<Name> | Iterable<Name>)[]
): Promise<string[]> {
  const todays = new Set(RETIRED);
  for (const source of sources) for await (const name of source) todays.add(name.join(": "));
  return released
    .flatMap(([place, ...names]) => names.map((name) => `${place}: ${name}`))
    .filter((name) => !PAGE.test(name))
    .filter((name) => !todays.has(name) && !todays.has(`${name}?`));
}

/** Schemas, by their place in the fixtures. If an export is renamed, add its new name to the pattern. */
const SCHEMAS = {
  config: "Config",
  "local config": "LocalConfig",
  node: "NodeItem",
  line: "JournalItem",
  rotation: "RotationItem",
  watch: "WatchItem",
  run: "RunItem",
  mode: "ModeItem",
  jobs: "JobsItem",
  sweep: "SweepMemory",
  capacity: "CapacityItem",
  notification: "NotificationItem",
  "first start": "FirstStartItem",
  hint: "Hint",
  "rotation message": "RotationMessage",
  introduction: "IntroductionParameter",
  "introduction report": "IntroductionReport",
  "certificate request": "CertificateRequest",
  certificate: "IssuedCertificate",
  "outcome event": "OutcomeEvent",
  "finding event": "FindingEvent",
  "rotation event": "RotationEvent",
  "run event": "RunEvent",
  announcement: "AnnouncedNode",
  "rotation request": "RotationRequestedEvent|RotationRequestEvent",
};

/** Fields and values of the configuration, of stored data and of events; metrics, variables, commands and flags. */
export async function* declaredNames(root: string): AsyncIterable<Name> {
  const exported = exportsOf(root);
  for (const [place, name] of Object.entries(SCHEMAS)) yield* ofSchema(place, await exported(name));
  for (const [runbook, { fields }] of Object.entries((await exported("RUNBOOKS")) ?? {})) {
    yield* ofSchema(runbook, z.object(fields));
  }
  const lists = {
    [`metrics of ${await exported("METRICS_NAMESPACE")}`]: await exported("METRICS"),
    variables: await exported("ENVIRONMENT"),
    codes: await exported("CODES"),
    files: globSync(
      ["examples/**/*.*", "docs/*.json", "docs/**/*.md", "docs/policies/*", "jobs/*.hcl"],
      {
        cwd: root,
      },
    ).sort(),
    secrets: (await exported("clusterSecrets"))?.("NAME"),
  };
  for (const [place, list = {}] of Object.entries(lists)) {
    for (const name of Object.values(list)) yield [place, name];
  }
  yield* ofCommand("drover", await programOf(root));
}

function exportsOf(root: string) {
  const files = globSync(`${root}/{core,lambdas,infra,local,bin,cli}/**/*.ts`);
  const texts = files.map((file) => readFileSync(file, "utf8"));
  return async (names: string) => {
    const pattern = new RegExp(`^export (?:const|(?:async )?function) (${names})\\b`, "m");
    const n = texts.findIndex((text) => pattern.test(text));
    return n < 0 ? undefined : (await import(files[n]))[pattern.exec(texts[n])[1]];
  };
}

function ofSchema(place: string, schema: z.ZodType | undefined): Iterable<Name> {
  return schema
    ? ofJsonSchema(place, z.toJSONSchema(schema, { io: "input", unrepresentable: "any" }))
    : [];
}

/** A field that may be left out has a `?`. */
function* ofJsonSchema(place: string, schema): Iterable<Name> {
  for (const value of schema.enum ?? ("const" in schema ? [schema.const] : []))
    yield [place, `=${value}`];
  const { anyOf = [], oneOf = [], allOf = [], items, additionalProperties } = schema;
  for (const each of [...anyOf, ...oneOf, ...allOf, items, additionalProperties]) {
    if (each instanceof Object) yield* ofJsonSchema(place, each);
  }
  for (const [name, field] of Object.entries(schema.properties ?? {})) {
    yield [place, schema.required?.includes(name) ? name : `${name}?`];
    yield* ofJsonSchema(`${place}.${name}`, field);
  }
}

/** Starts the CLI, and takes its program before it parses anything. */
async function programOf(root: string): Promise<Command> {
  const wholeProgram = await exportsOf(root)("wholeProgram");
  if (wholeProgram) return wholeProgram();
  const { parseAsync } = Command.prototype;
  let program: Command;
  Command.prototype.parseAsync = async function () {
    program = this;
  };
  try {
    await import(join(root, "bin/drover.ts"));
    if (!program) await (await exportsOf(root)("runDrover"))([]);
    return program;
  } finally {
    Command.prototype.parseAsync = parseAsync;
  }
}

function* ofCommand(
  place: string,
  { options, commands, registeredArguments }: Command,
): Iterable<Name> {
  for (const { long, short, mandatory, argChoices = [] } of options) {
    for (const flag of [long, short].filter(Boolean)) yield [place, mandatory ? flag : `${flag}?`];
    for (const choice of argChoices) yield [place, `${long}=${choice}`];
  }
  for (const [n, { required, argChoices = [] }] of registeredArguments.entries()) {
    yield [place, `$${n + 1}${required ? "" : "?"}`];
    for (const choice of argChoices) yield [place, `$${n + 1}=${choice}`];
  }
  for (const command of commands) {
    for (const name of [command.name(), ...command.aliases()]) {
      yield [place, name];
      yield* ofCommand(`${place} ${name}`, command);
    }
  }
}

/** Resources that hold data or run machines, with the property that names them. Another id or name replaces them. */
const STATEFUL = {
  "AWS::AutoScaling::AutoScalingGroup": "AutoScalingGroupName",
  "AWS::DynamoDB::Table": "TableName",
  "AWS::EC2::EIP": "",
  "AWS::EC2::Subnet": "CidrBlock",
  "AWS::EC2::VPC": "CidrBlock",
  "AWS::ECR::Repository": "RepositoryName",
  "AWS::EFS::FileSystem": "",
  "AWS::ElasticLoadBalancingV2::LoadBalancer": "Name",
  "AWS::Events::Archive": "ArchiveName",
  "AWS::Events::EventBus": "Name",
  "AWS::KMS::Alias": "AliasName",
  "AWS::KMS::Key": "",
  "AWS::Logs::LogGroup": "LogGroupName",
  "AWS::S3::Bucket": "BucketName",
  "AWS::SNS::Topic": "TopicName",
  "AWS::SQS::Queue": "QueueName",
  "AWS::SecretsManager::Secret": "Name",
  "AWS::ServiceDiscovery::PrivateDnsNamespace": "Name",
  "AWS::ServiceDiscovery::Service": "Name",
};

/** Synthesizes a configuration. @returns its stateful resources, locks, outputs, alarms, and the events that its rules match. */
export async function* deployedNames(root: string, example: string): AsyncIterable<Name> {
  const exported = exportsOf(root);
  const { lightApp, standInCode } = await import("../helpers/cdk.ts");
  const { context } = JSON.parse(readFileSync(join(root, "cdk.json"), "utf8"));
  const app = lightApp(context);
  const config = (await exported("readConfigFile"))(example);
  // Older releases bundle an `entry`.
  await (await exported("buildApp"))(app, config, {
    entry: () => join(standInCode(), "index.mjs"),
    code: standInCode,
  });
  for (const { stackName, template } of app.synth().stacks) {
    const place = `${basename(example)} ${stackName}`;
    for (const output of Object.keys(template.Outputs ?? {})) {
      if (!output.startsWith("ExportsOutput")) yield [`${place} outputs`, output];
    }
    for (const [id, { Type, Properties = {} }] of Object.entries(template.Resources)) {
      const { AlarmName, EventPattern = {}, [STATEFUL[Type]]: name = "" } = Properties;
      if (Type in STATEFUL) yield [`${place} ${Type}`, `${id}=${textOf(name)}`];
      const lock = Properties.ObjectLockConfiguration?.Rule?.DefaultRetention;
      if (lock) yield ["locks", `${basename(example)} ${lock.Mode}`];
      if (AlarmName) yield ["alarms", AlarmName.replace(`${config.name}-`, "")];
      for (const source of EventPattern.source ?? []) {
        for (const type of EventPattern["detail-type"] ?? ["*"])
          yield [`events of ${textOf(source)}`, textOf(type)];
      }
    }
  }
  rmSync(app.outdir, { recursive: true });
}

/** The configuration that the functions get, for each example. */
export async function deployedConfigs(root: string): Promise<[string, object][]> {
  const exported = exportsOf(root);
  const read = await exported("readConfigFile");
  const complete = (await exported("withSoftware")) ?? ((config) => config);
  return globSync(`${root}/examples/*.yaml`).map((file) => [basename(file), complete(read(file))]);
}

const textOf = (value: unknown) => (typeof value === "string" ? value : JSON.stringify(value));

/**
 * The keys that commands print with `--json` for a release's items.
 * @param run gets arguments and environment, and returns what was printed.
 */
export async function* printedNames(folder: string, items, run): AsyncIterable<Name> {
  const { startCliWorld } = await import("../helpers/cli.ts");
  const { GROUP } = await import("../helpers/scenario.ts");
  const world = await startCliWorld();
  const environment = { ...world.environment, DROVER_BUS: "drover" };
  world.cluster.addGroup({ name: GROUP, instances: 2 });
  world.cluster.aws.eventBridge.createBus("drover");
  const table = DynamoDBDocumentClient.from(
    new DynamoDBClient({ endpoint: environment.AWS_ENDPOINT_URL }),
  );
  for (const Item of items.toReversed())
    await table.send(new PutCommand({ TableName: environment.DROVER_TABLE, Item }));
  const lineWith = (field: string) =>
    items.find((item) => item.text && item[field])?.[field] ?? "none";
  const commands = [
    ["status"],
    ["nodes"],
    ["rotations"],
    ["runs"],
    ["runs", lineWith("run")],
    ["jobs"],
    ["mode"],
    ["history", lineWith("nodeId")],
    ["history", lineWith("rotation")],
    ["outcomes", "--since", "9999d"],
    ["doctor", "--config", join(folder, "attach.yaml")],
    ["put-event", join(folder, "node-announced.json")],
  ];
  try {
    for (const args of commands) {
      const printed = await run([...args, "--json"], environment);
      yield* keysOf(`drover ${args[0]} --json `, jsonValues(printed));
    }
  } finally {
    await world.stop();
  }
}

/** Requests that the command or Drover refuses. */
const REFUSED = [
  "run roll-group nope --dry-run",
  "run roll-group nope --why test",
  "run empty-group nope --why test --follow",
  "run set-mode pause --group nope --for 1m --why test --follow",
  "run drain-nodes nope --dry-run",
  "run drain-nodes i-0fffffffffffffff0 --dry-run",
  "run continue-run nope --dry-run",
  "runs nope",
  "history i-0fffffffffffffff0",
  "mode pause --group nope --for 1m --why test",
  "services nope",
  "doctor --config nope.yaml",
  "put-event nope.json",
];

/** The keys that commands print with `--json` when the request is refused. `run` is as for `printedNames`. */
export async function* refusalNames(run): AsyncIterable<Name> {
  const { DEFAULT_LOCAL_CONFIG } = await import("../../local/stack/config.ts");
  const { startLocalStack } = await import("../../local/stack/stack.ts");
  const stack = await startLocalStack({ config: DEFAULT_LOCAL_CONFIG });
  try {
    for (const command of REFUSED) {
      const printed = await run([...command.split(" "), "--json"], stack.environment);
      yield* keysOf(`drover ${command} --json `, jsonValues(printed));
    }
  } finally {
    await stack.stop();
  }
}

/** One value, or one on each line. */
function jsonValues(printed: string): unknown[] {
  return printed
    .split(/^(?=[{[])/m)
    .filter(Boolean)
    .map((text) => JSON.parse(text));
}

/** The keys of a value, at any depth. */
export function* keysOf(place: string, value: unknown): Iterable<Name> {
  if (!(value instanceof Object)) return;
  for (const [key, field] of Object.entries(value)) {
    if (!Array.isArray(value)) yield [place, key];
    yield* keysOf(Array.isArray(value) ? place : `${place}.${key}`, field);
  }
}
