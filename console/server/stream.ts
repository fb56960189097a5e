import { setTimeout as sleep } from "node:timers/promises";
import { plain } from "../../core/contracts/util/text.ts";
import { describeNodes, poolsOf } from "../../views/node-states.ts";
import { type Cluster, sourceStates } from "../../views/sources/watch.ts";
import { type Actions, FORMS, whyReadOnly } from "./actions.ts";
import { jobPage } from "./job-page.ts";
import { nodePage } from "./node-page.ts";
import { deadLettersPage, type OpenPage, rotationsPage, unplacedCard } from "./pages.ts";
import { runPage, runsPage, runsTable } from "./runs.ts";
import { serversPage } from "./servers.ts";
import { servicesPage } from "./services.ts";
import { sitesOf } from "./sites.ts";
import { statusOf } from "./status.ts";
import type { Setup, Update, View } from "./view.ts";

/** The time between two events. The browser takes a longer silence for a lost connection. */
const PAUSE_MILLISECONDS = { least: 100, most: 500 };

/**
 * The server-sent events of one browser: everything first, then what has changed. Sources are read only from here, so
 * nothing is read while nobody looks.
 * @param query `list` and `id` name the page, `choices` is the query of its address, `dryRun` the dry run that its
 * dialog shows, and `dismissed` the keys of the needs that its user has dismissed.
 */
export async function* streamUpdates(
  cluster: Cluster,
  actions: Actions,
  query: URLSearchParams,
): AsyncGenerator<string> {
  const page = openPage(cluster, query);
  const dryRun = actions.resultOf(query.get("dryRun") ?? "");
  const own = [...page.sources, ...(dryRun ? [dryRun] : [])];
  const sources = [...Object.values(cluster.sources), ...Object.values(cluster.raft), ...own];
  const [changedParts, changedNodes] = [changes(), changes()];
  yield "retry: 1000\n\n";
  for (;;) {
    const now = new Date();
    const nodes = describeNodes(cluster);
    const view: View = {
      setup: setupOf(cluster),
      status: statusOf(cluster, nodes, now, query.getAll("dismissed")),
      sources: [...sourceStates(cluster), ...own.map(({ state }) => state)],
      pools: poolsOf(cluster, nodes),
      sites: sitesOf(cluster, nodes, now),
      running: runsTable(
        cluster.sources.runs.value?.filter(({ finished, asked }) => !finished && !asked?.dryRun) ??
          [],
      ),
      unplaced: unplacedCard(cluster, now),
      page: page.show(nodes, now),
      dryRun: dryRun?.value ?? null,
    };
    const { changed, gone } = changedNodes(nodes.map((each) => [each.node, each.view] as const));
    const update: Update = {
      view: Object.fromEntries(changedParts(Object.entries(view)).changed),
      nodes: changed.map(([, node]) => node),
      gone,
    };
    // Direction characters in a name or a reason would turn the text around it.
    yield `data: ${JSON.stringify(update, (_key, value) => (typeof value === "string" ? plain(value) : value))}\n\n`;
    // The event leaves first: a hundred requests to AWS would hold it up.
    await sleep(PAUSE_MILLISECONDS.least);
    const reads = sources.flatMap((source) => source.refresh() ?? []);
    await Promise.race([...reads, sleep(PAUSE_MILLISECONDS.most)]);
  }
}

function openPage(cluster: Cluster, query: URLSearchParams): OpenPage {
  const [list, id = "", choices = ""] = ["list", "id", "choices"].map(
    (name) => query.get(name) ?? "",
  );
  if (list === "nodes" && id) return nodePage(cluster, id);
  if (list === "services") return id ? jobPage(cluster, id, choices) : servicesPage(cluster);
  if (list === "servers") return serversPage(cluster);
  if (list === "runs") return id ? runPage(cluster, id) : runsPage(cluster);
  if (list === "rotations") return rotationsPage(cluster, id);
  if (list === "dead-letters") return deadLettersPage(cluster);
  return { sources: [], show: () => null };
}

function setupOf(cluster: Cluster): Setup {
  const { name, account, region } = cluster.config;
  const { isLocal } = cluster;
  return { name, account, region, isLocal, readOnly: whyReadOnly(cluster), runbooks: FORMS };
}

/** Makes a function that tells which entries differ from those of its last call. */
function changes() {
  let last = new Map<string, string>();
  return <Value>(entries: readonly (readonly [string, Value])[]) => {
    const before = last;
    last = new Map(entries.map(([key, value]) => [key, JSON.stringify(value)]));
    return {
      changed: entries.filter(([key]) => before.get(key) !== last.get(key)),
      gone: [...before.keys()].filter((key) => !last.has(key)),
    };
  };
}
