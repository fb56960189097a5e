import { html } from "htm/preact";
import { h } from "preact";
import type { NodeView } from "../../views/types.ts";
import type { Page, Section, Site } from "../server/view.ts";
import { chartsCard } from "./charts.ts";
import { logsCard } from "./logs.ts";
import { WORK_HEAD, workCells } from "./overview.ts";
import {
  badge,
  card,
  cell,
  heading,
  link,
  mark,
  nodeHref,
  note,
  type Open,
  onValue,
  STATES,
  section,
  table,
  useFirst,
} from "./parts.ts";
import { useKept, useSearch } from "./places.ts";

/** A page as the server describes it. */
export function page({ title, about, node, actions, links, columns, ...rest }: Page, open: Open) {
  const { sections, isSearchable } = rest;
  const contradiction = (text: string) =>
    html`<div class="banner warn">${mark("warn")}<p><strong>Contradiction:</strong> ${text}</p></div>`;
  return [
    heading([title, node && badge(node.state, STATES[node.state])], about, [
      actions?.map((action) => cell(action, open)),
      links?.map(({ text, href }) => link(text, href, "button")),
    ]),
    node?.contradictions.map(contradiction),
    node?.volumes?.map((text) => note(text)),
    node?.work &&
      card("In progress", null, table(WORK_HEAD, [{ key: node.id, cells: workCells(node.work) }])),
    columns && html`<div class="columns">${columns.map((each) => section(each, open))}</div>`,
    isSearchable ? h(Searchable, { sections, open }) : sections.map((each) => cardOf(each, open)),
  ];
}

function cardOf(described: Section, open: Open) {
  if (described.ranges) return chartsCard(described, open);
  return (described.logs ?? described.allocations)
    ? logsCard(described, open)
    : section(described, open);
}

/** Cards with long tables, under one search. */
function Searchable({ sections, open }: Pick<Page, "sections"> & { readonly open: Open }) {
  const [search, setSearch] = useSearch();
  const label = `Search ${sections.map(({ title }) => title.toLowerCase()).join(" and ")}`;
  return html`
    <div class="filters">
      <input type="search" aria-label=${label} placeholder="Search by any column" value=${search} onInput=${onValue(setSearch)} />
    </div>
    ${sections.map((each) => section(each, open, { search }))}`;
}

const FILTERS = ["state", "group", "zone"] as const;

const ORDERS: Readonly<Record<string, (node: NodeView) => string | undefined>> = {
  attention: ({ contradictions, work, state }) =>
    [!contradictions[0], !work, state === "ready"].map(Number).join(""),
  name: ({ id }) => id,
  state: ({ state }) => state,
  group: ({ group }) => group,
  zone: ({ zone }) => zone,
};

interface NodeListProps {
  readonly nodes: readonly NodeView[];
  readonly sites: readonly Site[];
}

/** All nodes: the search at the left and the filters at the right, as in Nomad's own list of clients. */
export function NodeList({ nodes, sites }: NodeListProps) {
  const [chosen, setChosen] = useKept("filters", {
    state: "",
    group: "",
    zone: "",
    order: "attention",
  });
  const choose = (name: keyof typeof chosen) =>
    onValue((value) => setChosen({ ...chosen, [name]: value }));
  const [typed, setTyped] = useSearch();
  const search = typed.trim().toLowerCase();
  const isFound = ({ id, nomadId, group }: NodeView): boolean => {
    const site = sites.find(({ nodeIds }) => nodeIds.includes(id))?.name;
    // The page has only the beginning of a Nomad ID.
    const isFullId = nomadId !== undefined && search.startsWith(`${nomadId}-`);
    return isFullId || [id, nomadId, group, site].join(" ").toLowerCase().includes(search);
  };
  const found = nodes
    .filter((node) => FILTERS.every((name) => !chosen[name] || node[name] === chosen[name]))
    .filter(isFound)
    .map((node) => ({ node, rank: `${ORDERS[chosen.order]?.(node) ?? "~"} ${node.id}` }))
    .sort((a, b) => (a.rank < b.rank ? -1 : 1));
  const [shown, more] = useFirst("nodes", found, 25);
  const filter = (name: (typeof FILTERS)[number]) => {
    const values = [...new Set([chosen[name], ...nodes.map((node) => node[name])])]
      .filter(Boolean)
      .sort();
    return html`<select aria-label="Filter by ${name}" value=${chosen[name]} onChange=${choose(name)}>
      <option value="">All ${name}s</option>
      ${values.map((value) => html`<option key=${value}>${value}</option>`)}
    </select>`;
  };
  const head = ["Node", "State", "Nomad ID", "Group", "Zone", "Consul", "Notes"];
  return html`
    ${heading("Nodes", `${found.length} of ${nodes.length} nodes that Auto Scaling, Nomad, Consul or Drover know.`)}
    <div class="filters">
      <input type="search" aria-label="Search nodes" placeholder="Search by instance, Nomad ID, group or site" value=${typed} onInput=${onValue(setTyped)} />
      ${FILTERS.map(filter)}
      <select aria-label="Order" value=${chosen.order} onChange=${choose("order")}>
        ${Object.keys(ORDERS).map((name) => html`<option value=${name}>Sort by ${name}</option>`)}
      </select>
    </div>
    <div class="card">${shown[0] ? table(head, shown.map(row)) : note("No node matches.")}${more}</div>`;
}

function row({ node }: { readonly node: NodeView }) {
  const { id, state, nomadId, group, zone, consul, work, isOutdated, contradictions } = node;
  const notes = [
    work && `${work.reason}: ${work.phase}`,
    isOutdated && "outdated",
    ...contradictions,
    ...(node.volumes ?? []),
  ];
  return {
    key: id,
    cells: [
      link(id, nodeHref(node)),
      badge(state, STATES[state]),
      nomadId && html`<code>${nomadId}</code>`,
      group,
      zone,
      consul,
      notes.filter(Boolean).join("; "),
    ],
  };
}
