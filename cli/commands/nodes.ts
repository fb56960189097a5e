import { Command } from "commander";
import { expandEntries } from "../../core/contracts/config/group-names.ts";
import { ENVIRONMENT } from "../../core/contracts/names.ts";
import { describeVolume } from "../../core/health/kept-volumes.ts";
import { explain, UserError } from "../../views/errors.ts";
import { groupsNamed, namesOf } from "../../views/group-names.ts";
import { volumesOn } from "../../views/kept-volumes.ts";
import {
  type ComparedNode,
  type Comparison,
  compareNodes,
  consulText,
  schedulingText,
} from "../../views/nodes.ts";
import { type Answer, answered, ask, notAsked } from "../../views/sources/answer.ts";
import { withCordonOwners } from "../../views/sources/cordons.ts";
import {
  type NomadView,
  readConsul,
  readInstances,
  readNomad,
  type Sources,
} from "../../views/sources/nodes.ts";
import { askServer } from "../../views/sources/servers.ts";
import { readRecords, readSweepReport } from "../../views/sources/table.ts";
import {
  configOption,
  type Deployment,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { formatTable } from "../format-table.ts";
import { print, printError } from "../output.ts";
import { wrapMessage } from "../wrap.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
  readonly group?: readonly string[];
  readonly disagreements?: boolean;
}

/** `drover nodes`: compares what Auto Scaling, Nomad, Consul and Drover's records say about each node. */
export function nodesCommand(): Command {
  return new Command("nodes")
    .description("compare what Auto Scaling, Nomad, Consul and Drover say about each node")
    .option("--group <name...>", "only nodes of these Auto Scaling groups or node pools")
    .option("--disagreements", "only nodes about which the sources contradict each other")
    .addOption(configOption())
    .addOption(tableOption())
    .option("--json", "print JSON")
    .addHelpText(
      "after",
      `
Nomad and Consul are asked if their addresses are set, with the variables of their own command lines:
  NOMAD_ADDR          with NOMAD_TOKEN (node:read), NOMAD_REGION, NOMAD_CACERT, NOMAD_CLIENT_CERT,
                      NOMAD_CLIENT_KEY, NOMAD_TLS_SERVER_NAME
  CONSUL_HTTP_ADDR    with CONSUL_HTTP_TOKEN (node:read on all nodes), CONSUL_HTTP_SSL, CONSUL_CACERT,
                      CONSUL_CLIENT_CERT, CONSUL_CLIENT_KEY, CONSUL_TLS_SERVER_NAME

Finding the records takes a scan of the whole table, which DynamoDB bills.
The exit code is 1 if a source could not be read, or no node is in a group. Disagreements do not change it.

Example:
  drover nodes --group nomad-clients --disagreements`,
    )
    .action(nodes);
}

async function nodes(options: Options): Promise<void> {
  const deployment = await findDeployment(options, "read");
  const { config } = deployment;
  const sources = await readSources(deployment);
  const inAws = new Set(answered(sources.autoScaling)?.map(({ group }) => group));
  const groups = options.group?.flatMap((name) => {
    const poolGroups = inAws.has(name) ? [] : groupsNamed(config, name);
    const entries = poolGroups.map((each) => ({ name: each }));
    return entries.length > 0 ? expandEntries(entries, [...inAws]).map((each) => each.name) : name;
  });
  const comparison = compareNodes(sources, {
    ...(groups && { groups }),
    onlyDisagreements: options.disagreements ?? false,
  });
  // A table that can't be read is reported with the records.
  const sweep =
    answered(sources.records) &&
    (await deployment
      .table()
      .then(readSweepReport)
      .catch(() => undefined));
  const volumesOf: VolumesOf = ({ node }) => volumesOn(node, sweep, new Date());
  if (options.json) print(JSON.stringify(nodesJson(comparison, sources, volumesOf), null, 2));
  else printComparison(comparison, sources, volumesOf);
  reportFailures(sources);
  // Report only names that the user has typed. A group that came from a node pool's name may simply be empty.
  const unknown = comparison.unknownGroups.filter((name) => options.group?.includes(name));
  if (unknown.length > 0) {
    const valid = config ? `. Drover's groups are ${namesOf(config).join(", ")}` : "";
    throw new UserError(
      `no node in ${unknown.join(", ")}: check the name, the account and the Region${valid}`,
    );
  }
}

type VolumesOf = (node: ComparedNode) => ReturnType<typeof volumesOn>;

function printComparison(comparison: Comparison, sources: Sources, volumesOf: VolumesOf): void {
  const { nodes, compared, leftOut } = comparison;
  if (nodes.length > 0) print(nodesTable(nodes, sources));
  for (const each of nodes)
    for (const { name, usage } of volumesOf(each))
      print(wrapMessage(`${each.node}, ${describeVolume(name, usage)}`));
  const disagreeing = nodes.filter(({ disagreements }) => disagreements.length > 0).length;
  print(`${compared} ${compared === 1 ? "node" : "nodes"}, ${disagreeing} with disagreements`);
  for (const [title, result] of sourcesWithTitles(sources)) {
    if (result.kind === "not-asked")
      print(wrapMessage(`${title}: not asked, because ${result.because}`));
  }
  if (leftOut.length > 0) {
    print(
      wrapMessage(
        `groups not shown, since only Auto Scaling knows them: ${leftOut.join(", ")} (use --group)`,
      ),
    );
  }
}

function reportFailures(sources: Sources): void {
  for (const [title, result] of sourcesWithTitles(sources)) {
    if (result.kind !== "failed") continue;
    process.exitCode = 1;
    printError(`drover: ${title}: ${explain(result.error)}`);
  }
}

function sourcesWithTitles(sources: Sources): [string, Answer<unknown>][] {
  return [
    ["Auto Scaling", sources.autoScaling],
    ["Nomad", sources.nomad],
    ["Consul", sources.consul],
    ["Drover's records", sources.records],
  ];
}

/** The comparison as JSON. Where a source does not know a node, it has null or an empty list. */
function nodesJson({ nodes, leftOut }: Comparison, sources: Sources, volumesOf: VolumesOf): object {
  return {
    sources: Object.fromEntries(Object.entries(sources).map(([name, { kind }]) => [name, kind])),
    nodes: nodes.map((each) => ({ ...nodeJson(each), keptVolumes: volumesOf(each) })),
    groupsLeftOut: leftOut,
  };
}

function nodeJson({ node, group, instance, nomad, consul, record, disagreements }: ComparedNode) {
  return {
    node,
    group: group ?? null,
    autoScaling: instance ?? null,
    nomad,
    consul,
    drover: record
      ? {
          flow: record.flow,
          outcome: record.finished?.outcome ?? null,
          waitsFor: record.waiting?.why ?? null,
          deadlineAt: record.deadlineAt,
        }
      : null,
    disagreements,
  };
}

/**
 * Reads every configured source. Nomad is read last: a node whose Nomad id is already in Drover's records needs no
 * extra request to identify its instance.
 */
async function readSources({ config, named, table, variables }: Deployment): Promise<Sources> {
  const [records, autoScaling, consul] = await Promise.all([
    config || named.table || named.bus
      ? ask(async () => readRecords(await table()))
      : notAsked(ENVIRONMENT.table),
    ask(readInstances),
    askServer("consul", variables, readConsul),
  ]);
  const known = new Set<string>(
    answered(records)?.flatMap(({ nomadNodeId }) => (nomadNodeId ? [nomadNodeId] : [])),
  );
  const nomad = await askServer("nomad", variables, async (http) => {
    const nodes = await readNomad(http, known);
    return answered(records) ? withCordonOwners(nodes, table) : nodes;
  });
  return { autoScaling, nomad, consul, records };
}

function nodesTable(nodes: readonly ComparedNode[], sources: Sources): string {
  const head = ["node", "group", "Auto Scaling", "Nomad", "Consul", "Drover", "disagreement"];
  const rows = nodes.map(({ node, group = "-", instance, nomad, consul, record, ...rest }) => [
    node,
    group,
    cell(sources.autoScaling, instance ? [instanceText(instance)] : []),
    cell(sources.nomad, nomad.map(nomadText)),
    cell(sources.consul, consul.map(consulText)),
    cell(sources.records, record ? [recordText(record)] : []),
    rest.disagreements.map(({ text }) => `! ${text}`).join("\n"),
  ]);
  return formatTable(head, rows);
}

function cell(source: Answer<unknown>, lines: readonly string[]): string {
  if (source.kind === "not-asked") return "not asked";
  if (source.kind === "failed") return "no answer";
  return lines.join("\n") || "-";
}

function instanceText({
  lifecycleState,
  isHealthy,
}: NonNullable<ComparedNode["instance"]>): string {
  return isHealthy ? lifecycleState : `${lifecycleState}, unhealthy`;
}

function nomadText(node: NomadView): string {
  return [node.status, schedulingText(node), node.nodePool].join(", ");
}

function recordText({ flow, finished, waiting }: NonNullable<ComparedNode["record"]>): string {
  if (finished) return `${flow}: ${finished.outcome}`;
  return `${flow}: ${waiting ? `waits, ${waiting.why}` : "running"}`;
}
