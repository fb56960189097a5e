import type { ApiHttp } from "../../core/clients/http/api.ts";
import { createAllocations } from "../../core/clients/nomad/allocations.ts";
import { type HostUsage, readHostUsage, type Usage } from "../../core/clients/nomad/host-usage.ts";
import { entryOf } from "../../core/contracts/config/group-names.ts";
import { GroupName, InstanceId, NodeId, NomadNodeId } from "../../core/contracts/ids.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { CONSEQUENCES, describeMode, modeOf } from "../../core/contracts/stored/mode.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { modesOf } from "../../views/modes.ts";
import { type DescribedNode, describeNodes } from "../../views/node-states.ts";
import { BETWEEN, consulText, schedulingText } from "../../views/nodes.ts";
import { openJournals } from "../../views/sources/journals.ts";
import { askServer } from "../../views/sources/servers.ts";
import { polled, Source } from "../../views/sources/source.ts";
import { readRecord } from "../../views/sources/table.ts";
import type { Cluster } from "../../views/sources/watch.ts";
import {
  action,
  card,
  link,
  type OpenPage,
  pathOf,
  time,
  timeline,
  timelineCard,
} from "./pages.ts";
import type { Cell, Page, Section } from "./view.ts";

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
  /** @param none the answer if Nomad has no node for it. */
  const ofNomadNode = <Value>(
    title: string,
    none: Value,
    read: (http: ApiHttp, node: NomadNodeId) => Promise<Value>,
  ) =>
    new Source(title, 5, async () => {
      await sources.nomad.refresh();
      const [newest] = describeNodes(cluster).find(({ node }) => node === id)?.nomad ?? [];
      return askServer("nomad", variables, async (http) => {
        if (newest) return read(http, NomadNodeId.parse(newest.id));
        if (sources.nomad.fresh) return none;
        throw new UserError(sources.nomad.state.why);
      });
    });
  const allocations = ofNomadNode("Allocations", [], (http, node) => createAllocations(http)(node));
  const load = ofNomadNode(
    "Load",
    null,
    async (http, node) => (await readHostUsage(http, node)) ?? null,
  );

  function show(nodes: readonly DescribedNode[], now: Date): Page {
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
      instance &&
      isInService(instance) &&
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
    const isClient = entryOf(cluster.config, instance?.group) !== undefined;
    const nomadUi = URL.parse(variables.NOMAD_ADDR ?? "")?.origin;
    return {
      title: id,
      about: view
        ? [view.group ?? "Outside Drover's groups", view.zone].filter(Boolean).join(" · ")
        : describeUnlisted(cluster),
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
            Type: machine.type,
            Launched: machine.launchedAt && time(machine.launchedAt),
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
          nomad.map((node, age) => {
            const { id, status, nodePool, cordon } = node;
            const ID = { text: id.slice(0, 8), href: nomadUi && `${nomadUi}/ui/clients/${id}` };
            const Scheduling = {
              text: schedulingText(node),
              href: cordon?.run && pathOf("runs", cordon.run),
            };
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
            State: record.finished?.outcome ?? "in progress",
            Flow: record.flow,
            Since: time(record.finished?.at ?? record.createdAt),
            Run: run && link("runs", run),
          },
        ]),
      ],
      sections: [
        ...modeCards(cluster, view?.group, now),
        loadCard(load),
        allocationsCard(allocations, nomadUi),
        timelineCard(history),
      ],
    };
  }
  return { sources: [ec2, stored, load, allocations, history], show };
}

function describeUnlisted({ sources: { groups, nomad, consul, work } }: Cluster): string {
  const isRead = [groups, nomad, consul, work].every(
    ({ state }) => state.state === "live" || state.state === "not-asked",
  );
  return isRead ? "No source lists this node now." : "Not known: some sources have not answered.";
}

/** Says so if the mode of the node's group keeps Drover from acting. */
function modeCards({ sources, config }: Cluster, name: string | undefined, now: Date): Section[] {
  const [control, group] = [sources.control.fresh, GroupName.safeParse(name).data];
  if (!control || !group) return [];
  const modes = modesOf(control, config);
  const mode = modeOf(modes.item, group, now, modes.configured ?? config.mode);
  if (mode === "act") return [];
  const note = `${group} is in the mode ${describeMode(modes, group, now)}. ${CONSEQUENCES[mode]}`;
  return [{ title: "Mode", badge: { text: mode, tone: "warn" }, note }];
}

function loadCard(source: Source<HostUsage | null>): Section {
  const { cpu, memory, disk } = source.value ?? {};
  const gigabytes = (bytes: number) => `${Number((bytes / 2 ** 30).toFixed(1))} GB`;
  const text = (usage: Usage | undefined, format: (size: number) => string) =>
    usage ? `${Math.round(usage.usedPercent)}% of ${format(usage.size)}` : "unknown";
  const cells = [
    text(cpu, (cores) => counted(cores, "core")),
    text(memory, gigabytes),
    text(disk, gigabytes),
  ];
  const table = { head: ["CPU", "Memory", "Disk"], rows: source.value ? [cells] : [] };
  return card(source, { title: "Load", table }, "Nomad reaches no client on this node.");
}

type Allocations = Awaited<ReturnType<ReturnType<typeof createAllocations>>>;

/** The allocations that have not stopped. */
function allocationsCard(source: Source<Allocations>, nomadUi: string | undefined): Section {
  const rows = (source.value ?? [])
    .filter(({ clientStatus }) => clientStatus !== "complete" && clientStatus !== "failed")
    .toSorted((a, b) => a.name.localeCompare(b.name))
    .map(({ id, name, namespace, jobType, clientStatus, desiredStatus, changedAt }): Cell[] => {
      const status =
        clientStatus === "running" && desiredStatus !== "run" ? "stopping" : clientStatus;
      return [
        {
          text: id.slice(0, 8),
          href: nomadUi && `${nomadUi}/ui/allocations/${encodeURIComponent(id)}`,
        },
        {
          text: status,
          tone: status === "running" ? "ok" : status === "pending" ? "busy" : "warn",
        },
        name,
        namespace,
        jobType,
        time(changedAt),
      ];
    });
  const head = ["ID", "Status", "Name", "Namespace", "Type", "Changed"];
  // Nomad leaves the others out without a word.
  const none = "Nothing runs here in the namespaces where your token has read-job.";
  return card(source, { title: "Allocations", table: { head, rows } }, none);
}
