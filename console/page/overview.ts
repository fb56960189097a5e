import { html } from "htm/preact";
import { useMemo } from "preact/hooks";
import type { NodeView, Pool, Work } from "../../views/types.ts";
import type { Need, Site, View } from "../server/view.ts";
import { dismiss } from "./live.ts";
import {
  badge,
  button,
  card,
  cell,
  duration,
  link,
  mark,
  nodeHref,
  note,
  type Open,
  relative,
  section,
  table,
  unbroken,
  useFirst,
} from "./parts.ts";

interface Props {
  readonly view: View;
  readonly nodes: readonly NodeView[];
  readonly open: Open;
}

/** Is all well, what needs a person, what is happening, and the pools and sites. */
export function Overview({
  view: { status, pools, sites, running, unplaced, sources },
  nodes,
  open,
}: Props) {
  const inWork = nodes
    .flatMap((node) => (node.work ? [{ node, work: node.work }] : []))
    .sort(
      ({ work: a }, { work: b }) =>
        Number(b.isForced) - Number(a.isForced) ||
        (a.deadlineAt ?? Number.MAX_VALUE) - (b.deadlineAt ?? Number.MAX_VALUE),
    );
  const [needs, moreNeeds] = useFirst("needs", status.needs, 5);
  const [first, moreWork] = useFirst("work", inWork, 6);
  const rows = first.map(({ node, work }) => ({
    key: node.id,
    cells: [html`${link(node.id, nodeHref(node))}<small>${node.group}</small>`, ...workCells(work)],
  }));
  const isWorkKnown = sources.some(
    ({ title, state }) => title === "Nodes in progress" && state === "live",
  );
  // The rest of the page is drawn every second; a thousand squares only when one of them changes.
  const squares = useMemo(
    () => [
      ...pools.map((pool) => poolCard(pool, nodes, open)),
      ...sites.map((site) => siteCard(site, nodes)),
    ],
    [pools, sites, nodes, open],
  );
  return html`
    <div class="verdict ${status.tone}">
      ${mark(status.tone)}
      <div><h1 aria-live="polite">${status.sentence}</h1><p>${unbroken(status.detail)}</p></div>
    </div>
    ${needs[0] && card("Needs you", count(status.needs.length), html`<ul class="needs">${needs.map((each) => need(each, open))}</ul>${moreNeeds}`)}
    ${card("In progress", rows[0] && count(inWork.length), rows[0] ? [table(["Node", ...WORK_HEAD], rows), moreWork] : note(isWorkKnown ? "Nothing is in progress on any node." : "Not known at the moment."))}
    ${unplaced && section(unplaced, open)}
    <div class="pools">${squares}</div>
    ${running.rows[0] && section({ title: "Runs in progress", table: running }, open)}`;
}

const count = (number: number) => html`<span class="count">${number}</span>`;

function need(
  { tone, title, why, command, afterwards, since, href, action, key }: Need,
  open: Open,
) {
  return html`<li>
    ${mark(tone)}
    <div>
      <strong>${title}</strong>${since && html` <small>began ${relative(since)}</small>`}
      <p>${unbroken(why)}</p>
      <code>${command}</code>
      ${afterwards && html`<p>${afterwards.text}:</p><code>${afterwards.command}</code>`}
    </div>
    ${action ? cell(action, open) : href && link(html`Open<span class="unseen">: ${title}</span>`, href, "button")}
    ${key && button(html`Dismiss<span class="unseen">: ${title}</span>`, () => dismiss(key))}
  </li>`;
}

export const WORK_HEAD = ["Phase", "Reason", "Time left", "Waits for"];

export function workCells({
  phases,
  reached,
  phase,
  reason,
  isForced,
  deadlineAt,
  until,
  waitsFor,
}: Work) {
  const left = (deadlineAt ?? 0) - Date.now();
  const dots = phases.map(
    (name, index) => html`<i title=${name} class=${index < reached ? "reached" : ""} />`,
  );
  return [
    html`<span class="phase"><span class="dots" role="img" aria-label="phase ${reached} of ${phases.length}">${dots}</span>${phase}</span>`,
    html`<span class="whole">${reason}</span><small>${isForced ? "forced" : "voluntary"}</small>`,
    deadlineAt &&
      (left < 0
        ? badge(`${duration(left)} over`, "warn")
        : html`<time>${duration(left)}</time><small>${until}</small>`),
    html`<span class="muted">${waitsFor}</span>`,
  ];
}

/** What the colour of a square says. */
function lookOf({ state, isOutdated, contradictions, work }: NodeView): string {
  if (contradictions[0] && !work && (state === "ready" || state === "in service"))
    return "disputed";
  return isOutdated && (state === "ready" || state === "in service") ? "outdated" : state;
}

function poolCard(
  { name, groups, size, away, mayBeAway }: Pool,
  all: readonly NodeView[],
  open: Open,
) {
  const nodes = all.filter(({ group = "", zone }) => zone && groups.includes(group));
  const group = nodes.find(({ isOutdated }) => isOutdated)?.group ?? groups[0] ?? "";
  return card(
    `Pool ${name}`,
    html`<span class="muted">${groups.join(", ")} · ${size} desired</span>
      ${cell({ label: "Roll", runbook: "Roll Group", fields: { group } }, open)}`,
    html`<label class="budget ${away >= mayBeAway ? "warn" : "busy"}">
        <span>Disruption budget: <strong>${away}</strong> unavailable, ${mayBeAway} allowed</span>
        <progress max=${mayBeAway || 1} value=${away} />
      </label>
      ${squaresOf(nodes, ({ zone = "" }) => zone)}`,
  );
}

function siteCard({ name, nodePool, state, nodeIds }: Site, all: readonly NodeView[]) {
  const nodes = all.filter(({ id }) => nodeIds.includes(id));
  return card(`Site ${name}`, html`<span class="muted">pool ${nodePool}</span>`, [
    html`<p class="budget">${state}</p>`,
    squaresOf(nodes, () => name),
  ]);
}

/** A box of squares for each zone, and the legend. */
function squaresOf(nodes: readonly NodeView[], zoneOf: (node: NodeView) => string) {
  const zones = [...Map.groupBy(nodes, zoneOf)].sort(([a], [b]) => a.localeCompare(b));
  const looks = [...Map.groupBy(nodes, lookOf)].sort(([, a], [, b]) => b.length - a.length);
  const zone = ([label, members]: (typeof zones)[number]) => html`<div class="zone" key=${label}>
    <h3>${label} <span>${members.length}</span></h3>
    <div class="squares">${members.map(square)}</div>
  </div>`;
  return html`<div class="zones ${nodes.length > 150 ? "dense" : ""}">${zones.map(zone)}</div>
    <ul class="legend">
      ${looks.map(([look, { length }]) => html`<li><i class="square" data-look=${look} />${length} ${look}</li>`)}
    </ul>`;
}

/** Tab stops once in each zone; the arrow keys go on from there. */
function square(node: NodeView, index: number) {
  const label = [
    `${node.id}: ${node.state}`,
    ...(node.isOutdated ? ["outdated"] : []),
    ...node.contradictions,
  ].join(", ");
  return html`<a key=${node.id} class="square" data-look=${lookOf(node)} href=${nodeHref(node)}
    title=${label} aria-label=${label} tabindex=${index === 0 ? 0 : -1} />`;
}
