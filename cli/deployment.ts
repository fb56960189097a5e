import { existsSync } from "node:fs";
import { DynamoDBClient, paginateListTables } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { Option } from "commander";
import type { Variables } from "../core/clients/http/variables.ts";
import { readConfigFile, readOperatingConfigFile } from "../core/contracts/config/file.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { ENVIRONMENT } from "../core/contracts/names.ts";
import { quoted } from "../core/contracts/util/text.ts";
import { UserError } from "../views/errors.ts";
import { openClient } from "../views/sources/aws.ts";
import { bindToDeployment } from "../views/sources/same-cluster.ts";
import type { TableConnection } from "../views/sources/table.ts";
import { regionOption } from "./aws-options.ts";
import { findAccount, findRegion } from "./caller.ts";
import { printContext, printError } from "./output.ts";

export const DEFAULT_FILE = "drover.yaml";

/** The options that name a deployment. */
export interface DeploymentOptions {
  readonly config?: string | undefined;
  readonly table?: string | undefined;
  readonly bus?: string | undefined;
}

/**
 * If the file and the environment variables name different deployments, a `read` command warns, and a `change` command
 * refuses.
 */
export type Access = "read" | "change";

/** The deployment that a command is about. */
export interface Deployment {
  /** Undefined if only a table or a bus was named. */
  readonly config?: Config;
  /** The table and the bus that options or environment variables name, unless they are ignored after a conflict. */
  readonly named: Names;
  /** The shell's variables. Ask Nomad with these, which refuse the Nomad of another cluster. */
  readonly variables: Variables;
  /** @throws {UserError} unless exactly one table belongs to the deployment. */
  table(): Promise<TableConnection>;
  /** @throws {UserError} if no configuration, option or variable names the bus. */
  bus(): string;
}

/** A deployment with its configuration file. */
export interface Configured extends Deployment {
  readonly config: Config;
  readonly file: string;
}

type Names = Pick<DeploymentOptions, "table" | "bus">;

export const configOption = (): Option =>
  new Option(
    "--config <file>",
    `Drover's configuration (default: $${ENVIRONMENT.configFile}, or ${DEFAULT_FILE})`,
  );
export const tableOption = (): Option =>
  new Option("--table <name>", "Drover's table (default: that of the configuration)");
export const busOption = (): Option =>
  new Option("--bus <name>", "Drover's event bus (default: that of the configuration)");

/** A command to suggest, with `--config` unless the file is the default. */
export function withConfig(command: string, file: string): string {
  return file === fileOf({}, process.env) ? command : `${command} --config ${quoted(file)}`;
}

/**
 * Finds the deployment by the rule that all commands share, which docs/reference/cli.md states. If a configuration file is
 * used, AWS clients work in that file's Region from then on.
 * @throws {UserError} for a change, if the variables or the credentials belong to another deployment than the file.
 */
export async function findDeployment(
  options: DeploymentOptions,
  access: Access,
): Promise<Deployment> {
  if (options.config !== undefined) return findConfigured(options, access);
  checkEndpoint(process.env);
  const file = fileOf(options, process.env);
  const fromEnvironment = namesFromEnvironment(options, process.env);
  const named = {
    table: options.table ?? fromEnvironment.table,
    bus: options.bus ?? fromEnvironment.bus,
  };
  const config = readOptional(file, Boolean(named.table || named.bus));
  if (access === "change") requireSameDeployment(named);
  if (!config || (await findMismatches(options, config, access)).length > 0)
    return openNamed(named);
  const conflict = await conflictOf(fromEnvironment, config, file, access, process.env);
  if (!conflict) return openConfigured(config, file, named, access, process.env);
  printError(`warning: ${conflict}. Showing the deployment that the environment variables name.`);
  return openNamed(named);
}

/** Like `findConfigured`, for commands that synthesize stacks: the file has passed all checks, and its named files are inlined. */
export function findDeployable(options: DeploymentOptions, access: Access): Promise<Configured> {
  return findConfigured(options, access, process.env, readConfigFile);
}

/**
 * Like `findDeployment`, for commands that need the configuration. The files that it names are not read.
 * @throws {UserError} also if there is no file.
 */
export async function findConfigured(
  options: DeploymentOptions,
  access: Access,
  variables: NodeJS.ProcessEnv = process.env,
  read: (file: string) => Config = readOperatingConfigFile,
): Promise<Configured> {
  checkEndpoint(variables);
  const file = fileOf(options, variables);
  if (file === DEFAULT_FILE && !existsSync(file)) {
    throw new UserError(`there is no ${file} in this folder: pass --config, or run drover init`);
  }
  const config = read(file);
  const fromEnvironment = namesFromEnvironment(options, variables);
  const conflict = await conflictOf(fromEnvironment, config, file, access, variables);
  if (conflict) printError(`warning: ${conflict}. This uses ${file}.`);
  const { table, bus }: Names = conflict ? {} : fromEnvironment;
  const skipsNameCheck = access === "read" || isLocalStackConfig(file, variables);
  if (!skipsNameCheck && (await findForeignNames(options, config, access)).length > 0) {
    throw new UserError(
      `nothing was changed: --table or --bus names another deployment than ${file}`,
    );
  }
  return openConfigured(
    config,
    file,
    { table: options.table ?? table, bus: options.bus ?? bus },
    access,
    variables,
  );
}

/** @throws {UserError} if the table and the bus belong to different deployments. */
function requireSameDeployment({ table = "", bus }: Names): void {
  const owner = deploymentOfTable(table);
  if (!owner || !bus || nameOfBus(bus) === owner) return;
  throw new UserError(
    `nothing was changed: the table ${table} and the bus ${bus} belong to different deployments`,
  );
}

/** Requires a scheme, since the SDK would take the port of `localhost:4567` for the host. */
function checkEndpoint({ AWS_ENDPOINT_URL: url }: NodeJS.ProcessEnv): void {
  if (!url || /^https?:\/\//i.test(url)) return;
  throw new UserError("AWS_ENDPOINT_URL must be a URL such as http://127.0.0.1:4567, or not set");
}

function fileOf({ config }: DeploymentOptions, variables: NodeJS.ProcessEnv): string {
  return config ?? (variables[ENVIRONMENT.configFile] || DEFAULT_FILE);
}

/** The table and the bus from environment variables, unless an option overrides them. */
function namesFromEnvironment({ table, bus }: Names, variables: NodeJS.ProcessEnv): Names {
  return {
    table: table ? undefined : variables[ENVIRONMENT.table] || undefined,
    bus: bus ? undefined : variables[ENVIRONMENT.bus] || undefined,
  };
}

/**
 * Ignores an invalid file if a table or bus is named: a half-edited file must not keep an operator from pausing the deployment.
 */
function readOptional(file: string, isNamedOtherwise: boolean): Config | undefined {
  if (file === DEFAULT_FILE && !existsSync(file)) return undefined;
  try {
    return readOperatingConfigFile(file);
  } catch (error) {
    if (!isNamedOtherwise) throw error;
    printError(`warning: ${file} can't be read, and is not used: drover doctor says why`);
    return undefined;
  }
}

/** Whether the variables are those that `drover local` prints. */
export function isLocal(variables: NodeJS.ProcessEnv): boolean {
  return /^http:\/\/(127\.0\.0\.1|localhost):/.test(variables.AWS_ENDPOINT_URL ?? "");
}

/** Whether the file is that of `drover local`, whose bus and table are not named after the deployment. */
function isLocalStackConfig(file: string, variables: NodeJS.ProcessEnv): boolean {
  return isLocal(variables) && file === variables[ENVIRONMENT.configFile];
}

/**
 * Describes how the environment variables conflict with the file; undefined if they agree.
 * @throws {UserError} instead, if the command changes something.
 */
async function conflictOf(
  fromEnvironment: Names,
  config: Config,
  file: string,
  access: Access,
  variables: NodeJS.ProcessEnv,
): Promise<string | undefined> {
  if (isLocalStackConfig(file, variables)) return undefined;
  const others = await findMismatches(fromEnvironment, config, access);
  if (others.length === 0) return undefined;
  const conflict = `${file} is deployment ${config.name} in ${config.region}, but the environment has ${others.join(" and ")}`;
  if (access === "read") return conflict;
  throw new UserError(
    `nothing was changed: ${conflict}. Unset ${ENVIRONMENT.table} and ${ENVIRONMENT.bus}, or pass the right --config`,
  );
}

/**
 * Lists the signs that a named table or bus belongs to another deployment than the file's. A different Region in the
 * shell is such a sign, since the names are looked up there.
 */
async function findMismatches(names: Names, config: Config, access: Access): Promise<string[]> {
  if (!names.table && !names.bus) return [];
  const region = (await findRegion()) ?? config.region;
  const others = await findForeignNames(names, config, access);
  return region === config.region ? others : [...others, `the Region ${region}`];
}

async function findForeignNames(
  { table, bus }: Names,
  { name, region }: Config,
  access: Access,
): Promise<string[]> {
  const isOtherTable = async (named: string): Promise<boolean> => {
    const owner = deploymentOfTable(named);
    if (owner || access === "read") return (owner ?? name) !== name;
    // A table in the user's own stack can have any name. Accept it, unless the file's deployment has a table of its own.
    return (await tablesOf(name, region).catch(() => [])).length > 0;
  };
  return [
    ...(table && (await isOtherTable(table)) ? [`${ENVIRONMENT.table}=${table}`] : []),
    ...(bus && nameOfBus(bus) !== name ? [`${ENVIRONMENT.bus}=${bus}`] : []),
  ];
}

/** Opens the file's deployment, and sets AWS_REGION to the file's Region for all later AWS clients. */
async function openConfigured(
  config: Config,
  file: string,
  named: Names,
  access: Access,
  variables: NodeJS.ProcessEnv,
): Promise<Configured> {
  const region = regionOption() ?? config.region;
  if (region !== config.region) {
    throw new UserError(
      `${file} is for ${config.region}, not ${region}: leave out --region, or pass the right --config`,
    );
  }
  process.env.AWS_REGION = region;
  printDeployment(config.name, [file, region, ...describeNames(named)], variables);
  // Skip the account check for a bus ARN, which callers in other accounts use.
  if (access === "change" && !named.bus?.startsWith("arn:")) await checkAccount(config, file);
  const opened = open(named, config.name);
  const table = async (): Promise<TableConnection> => {
    // Another account can have a deployment of the same name.
    if (access === "read" && !named.table) await checkAccount(config, file);
    return opened.table();
  };
  return {
    ...opened,
    config,
    file,
    table,
    variables: bindToDeployment(variables, table, printContext),
  };
}

/** Opens the deployment that a table or a bus names, without a configuration. */
function openNamed(named: Names): Deployment {
  const name = (named.bus && nameOfBus(named.bus)) || deploymentOfTable(named.table ?? "");
  const opened = open(named, name);
  if (!named.table && !named.bus) return { ...opened, variables: process.env };
  printDeployment(name, describeNames(named), process.env);
  return { ...opened, variables: bindToDeployment(process.env, opened.table, printContext) };
}

/**
 * Tells a person at a terminal which deployment and which Nomad the command uses.
 * @param sources what has selected the deployment.
 */
function printDeployment(
  name: string | undefined,
  sources: readonly string[],
  { NOMAD_ADDR: address }: NodeJS.ProcessEnv,
): void {
  // A URL can hold a password.
  const nomad = address ? `, NOMAD_ADDR=${address.replace(/^(\w+:\/\/)?.*@/, "$1")}` : "";
  printContext(`Deployment${name ? ` ${name}` : ""} (${sources.join(", ")})${nomad}`);
}

function describeNames({ table, bus }: Names): string[] {
  return [...(table ? [`table ${table}`] : []), ...(bus ? [`bus ${bus}`] : [])];
}

/**
 * Checks that the credentials are for the file's account.
 * @returns false if the STS call fails.
 * @throws {UserError} if the credentials are for another account.
 */
export async function checkAccount({ account }: Config, file: string): Promise<boolean> {
  const callerAccount = await findAccount();
  if (!callerAccount || callerAccount === account) return callerAccount !== undefined;
  throw new UserError(
    `your AWS credentials are for account ${callerAccount}, but ${file} is for ${account}`,
  );
}

/**
 * The bus has the deployment's name, and the table's name begins with it. So the name of the deployment, the bus or the
 * table is enough to find the other two.
 */
function open(named: Names, name: string | undefined): Omit<Deployment, "variables"> {
  const throwUnnamed = (kind: keyof Names): never => {
    if (!named.table && !named.bus && !existsSync(DEFAULT_FILE)) {
      throw new UserError(
        `there is no ${DEFAULT_FILE} in this folder: run drover init. For an existing deployment, pass --config, or pass --${kind} or set ${ENVIRONMENT[kind]}`,
      );
    }
    throw new UserError(
      `no configuration names the ${kind}: run this in the folder of ${DEFAULT_FILE} or pass --config, or pass --${kind} or set ${ENVIRONMENT[kind]}`,
    );
  };
  return {
    named,
    table: async () =>
      connectTable(named.table || (name ? await onlyTableOf(name) : throwUnnamed("table"))),
    bus: () => named.bus || name || throwUnnamed("bus"),
  };
}

const TABLE_INFIX = "-automation-Nodes";

function deploymentOfTable(table: string): string | undefined {
  return table.includes(TABLE_INFIX) ? table.split(TABLE_INFIX)[0] : undefined;
}

function nameOfBus(nameOrArn: string): string {
  return nameOrArn.replace(/^arn:.*:event-bus\//, "");
}

async function onlyTableOf(name: string): Promise<string> {
  const [table, ...others] = await tablesOf(name);
  const current = others.length > 0 ? await tableOfStack(name) : table;
  if (current) return current;
  throw new UserError(
    table
      ? `several deployments had the name ${name}: pass --table (${[table, ...others].join(", ")})`
      : `${name} is not deployed in this account and Region: run drover deploy (if your own CDK app deploys Drover, pass --table)`,
  );
}

/** The table that the deployment's stack has now. Undefined if there is no such stack, or it can't be read. */
export async function tableOfStack(name: string): Promise<string | undefined> {
  // Loaded lazily, since most commands need no CloudFormation client.
  const { describeStack } = await import("./deploy/stack-status.ts");
  const stack = await describeStack(`${name}-automation`).catch(() => undefined);
  return stack?.Outputs?.find(({ OutputKey }) => OutputKey === "TableName")?.OutputValue;
}

/** The tables of all stacks that have had the deployment's name. A deleted stack can leave its table behind. */
export async function tablesOf(name: string, region?: string): Promise<string[]> {
  const prefix = `${name}${TABLE_INFIX}`;
  // ListTables has no filter, but returns the names in order, starting after the given name.
  const client = openClient(DynamoDBClient, { region });
  const pages = paginateListTables({ client }, { ExclusiveStartTableName: prefix });
  const found: string[] = [];
  for await (const { TableNames = [] } of pages) {
    const matching = TableNames.filter((each) => each.startsWith(prefix));
    found.push(...matching);
    if (matching.length < TableNames.length) break;
  }
  return found;
}

/**
 * Connects to a table by its name. Most commands use `findDeployment` instead, which also finds the name.
 * @param table defaults to the environment variable that the local stack sets.
 */
export function connectTable(table = process.env[ENVIRONMENT.table]): TableConnection {
  if (!table) throw new UserError(`${ENVIRONMENT.table} is not set`);
  return {
    table,
    documents: DynamoDBDocumentClient.from(openClient(DynamoDBClient)),
    warn: printError,
  };
}
