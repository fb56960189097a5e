import { openJournals } from "../../cli/commands/history.ts";
import { BETWEEN, consulText } from "../../cli/compare-nodes.ts";
import { readRecord } from "../../cli/table.ts";
import { InstanceId, NodeId } from "../../lambdas/contracts/ids.ts";
import type { SeenNode } from "./nodes.ts";
import { action, card, link, type OpenPage, time, timeline, timelineCard } from "./pages.ts";
import { type Cluster, polled, type Source } from "./sources.ts";
import type { Cell, Page } from "./view.ts";

const NODE_ACTIONS = {
  Diagnose: "Diagnose Nodes",
  Cordon: "Cordon Nodes",
  Drain: "Drain Nodes",
  Release: "Release Nodes",
  "Restart agents": "Restart Agents",
  Replace: "Replace Nodes",
} as const;

/** What Auto Scaling, EC2, Nomad, Consul and Drover say about a node. */
export function nodePage(cluster: Cluster, id: string): OpenPage {
  const { table, compute, sources, variables } = cluster;
  const nodeId = NodeId.safeParse(id).data;
  const instanceId = id.startsWith("i-") ? InstanceId.safeParse(id).data : undefined;
  const history = timeline(() => (nodeId ? openJournals(table, id) : []));
  const stored = polled("The node's record", 1, async () => {
    const record = nodeId && (await readRecord(table, nodeId));
    if (record) cluster.remember(record);
    return record ?? null;
  });
  const ec2 = polled("EC2", 10, async () => {
    const machine = instanceId && (await compute.instance(instanceId));
    return machine ? { ...machine, status: await compute.status(machine.id) } : null;
  });

  function show(nodes: readonly SeenNode[]): Page {
    const {
      view,
      instance,
      nomad = [],
      consul = [],
      disagreements = [],
    } = nodes.find(({ node }) => node === id) ?? {};
    const [machine, record] = [ec2.value, stored.value];
    const isOff =
      ec2.fresh &&
      sources.groups.fresh &&
      instance?.lifecycleState === "InService" &&
      machine?.state !== "running";
    const all = [
      ...disagreements.map(({ kind, text }) => ({ text, between: BETWEEN[kind] })),
      ...(isOff
        ? [{ text: `in service, but EC2 says ${machine?.state}`, between: ["Auto Scaling", "EC2"] }]
        : []),
    ];
    const column = (
      title: string,
      source: Source<unknown>,
      entries: readonly (Record<string, Cell | null | undefined> | null | undefined)[],
    ) => {
      const facts = entries
        .flatMap((each) => Object.entries(each ?? {}))
        .flatMap(([name, value]) => (value ? [[name, value] as const] : []));
      const isMarked = all.some(({ between }) => between.includes(title));
      return card(
        source,
        { title, facts, badge: isMarked ? { text: "disagrees", tone: "warn" } : undefined },
        `${title} has no record of it.`,
      );
    };
    const run = record?.intents.findLast(({ asked }) => asked)?.asked?.run;
    const isClient = cluster.config.groups.some(({ name }) => name === instance?.group);
    const nomadUi = URL.parse(variables.NOMAD_ADDR ?? "")?.origin;
    return {
      title: id,
      about: view
        ? [view.group ?? "Outside Drover's groups", view.zone].filter(Boolean).join(" · ")
        : "No source lists this node now.",
      node: view && { ...view, contradictions: all.map(({ text }) => text) },
      actions:
        instanceId && isClient
          ? Object.entries(NODE_ACTIONS).map(([label, runbook]) =>
              action(label, runbook, { nodes: id }),
            )
          : [],
      columns: [
        column("Auto Scaling", sources.groups, [
          instance && {
            State: instance.lifecycleState,
            Health: instance.isHealthy ? "healthy" : "unhealthy",
            Group: instance.group,
            Template: sources.outdated.fresh && (view?.isOutdated ? "outdated" : "current"),
          },
        ]),
        column("EC2", ec2, [
          machine && {
            State: machine.state,
            Checks:
              machine.status &&
              `system ${machine.status.system}, instance ${machine.status.instance}`,
            Volumes: machine.status?.attachedEbs === "impaired" ? "impaired" : undefined,
            Address: machine.privateIpAddress,
            Market: machine.lifeCycle,
          },
          ...(machine?.status?.scheduled ?? []).map(({ code, notBefore }) => ({
            [code]: time(notBefore),
          })),
        ]),
        column(
          "Nomad",
          sources.nomad,
          nomad.map(({ id, status, isDraining, isEligible, nodePool }, age) => {
            const ID = { text: id.slice(0, 8), href: nomadUi && `${nomadUi}/ui/clients/${id}` };
            const Scheduling = isDraining ? "draining" : isEligible ? "eligible" : "ineligible";
            return age === 0
              ? { Status: status, Scheduling, Pool: nodePool, ID }
              : { [`Older, ${status}`]: ID };
          }),
        ),
        column(
          "Consul",
          sources.consul,
          consul.map((node) => ({ Health: consulText(node), Name: node.name })),
        ),
        column("Drover", stored, [
          record && {
            State: record.finished?.outcome ?? "in work",
            Flow: record.flow,
            Since: time(record.finished?.at ?? record.createdAt),
            Run: run && link("runs", run),
          },
        ]),
      ],
      sections: [timelineCard(history)],
    };
  }
  return { sources: [ec2, stored, history], show };
}
