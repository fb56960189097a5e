/** The parts that all pages are made of. They are called as functions, since TypeScript does not look into templates. */
import { html } from "htm/preact";
import { type ComponentChildren, h } from "preact";
import { useLayoutEffect, useRef } from "preact/hooks";
import type { NodeState, NodeView } from "../../views/types.ts";
import type { Action, Cell, Line, Section, Table, Tone } from "../server/view.ts";
import { useKept } from "./places.ts";

/** Opens the form of a runbook. */
export type Open = (action: Action) => void;

const ICONS = {
  overview: "M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z",
  services: "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5",
  nodes: "M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9",
  servers: "M4 4h16v6H4zM4 14h16v6H4zM8 7h.01M8 17h.01",
  runs: "M7 4l13 8-13 8z",
  rotations: "M20 11A8 8 0 0 0 5 8M4 4v5h5M4 13a8 8 0 0 0 15 3M20 20v-5h-5",
  "dead-letters": "M3 5h18v14H3zM3 7l9 6 9-6",
  theme: "M20 14A8 8 0 1 1 10 4a7 7 0 0 0 10 10z",
  keys: "M3 6h18v12H3zM7 10h.01M12 10h.01M17 10h.01M8 14h8",
  close: "M6 6l12 12M18 6L6 18",
  ok: "M5 13l4 4L19 7",
  busy: "M12 6h.01M12 11v7",
  idle: "M9 9a3 3 0 1 1 4.5 2.6c-1 .6-1.5 1.2-1.5 2.4M12 18h.01",
  warn: "M12 6v8M12 18h.01",
  bad: "M12 6v8M12 18h.01",
};

export const icon = (name: keyof typeof ICONS) =>
  html`<svg class="icon" viewBox="0 0 24 24" aria-hidden="true"><path d=${ICONS[name]} /></svg>`;
export const mark = (tone: Tone) => html`<span class="mark ${tone}">${icon(tone)}</span>`;
export const badge = (text: string, tone: Tone) => html`<span class="badge ${tone}">${text}</span>`;

export const STATES: Readonly<Record<NodeState, Tone>> = {
  ready: "ok",
  "in service": "idle",
  initializing: "busy",
  ineligible: "warn",
  draining: "warn",
  leaving: "idle",
  down: "bad",
  other: "idle",
};
export const nodeHref = ({ id }: NodeView) => `#/nodes/${encodeURIComponent(id)}`;

/** A link. Those to other programs open a tab of their own. */
export function link(text: ComponentChildren, href: string, style = "id") {
  return html`<a class=${style} href=${href} target=${href.startsWith("#") ? undefined : "_blank"}>${text}</a>`;
}

export function button(label: ComponentChildren, onClick: () => void, style = "button") {
  return html`<button type="button" class=${style} onClick=${onClick}>${label}</button>`;
}

export function iconButton(name: keyof typeof ICONS, label: string, onClick: () => void) {
  return html`<button type="button" class="plain" aria-label=${label} title=${label} onClick=${onClick}>${icon(name)}</button>`;
}

export function duration(milliseconds: number): string {
  const seconds = Math.round(Math.abs(milliseconds) / 1_000);
  const minutes = Math.floor(seconds / 60);
  if (minutes === 0) return `${seconds} s`;
  if (minutes < 60) return `${minutes} min ${seconds % 60} s`;
  return minutes < 2_880
    ? `${Math.floor(minutes / 60)} h ${minutes % 60} min`
    : `${Math.floor(minutes / 1_440)} d`;
}

/** In UTC, like the command line, the logs and AWS. */
export const utc = (at: number) =>
  `${new Date(at).toISOString().slice(0, 19).replace("T", " ")} UTC`;

/** A time of today has no date. */
export const shortTime = (at: number) => utc(at).replace(utc(Date.now()).slice(0, 11), "");

/** A number with its unit, and the id of an instance. */
const UNBROKEN = /\b\d[\d.,]* (?:%|(?:ms|s|min|h|d|MHz|MB|GB|UTC)\b)|\bm?i-[0-9a-f]{8,17}\b/;
/** A word of so many characters has to wrap, or it pushes other columns out of sight. Ids of instances are shorter. */
const LONG = 22;
const SPECIAL = new RegExp(`(${UNBROKEN.source}|\\S{${LONG},})`);

/**
 * A text whose lines break inside long words, but not inside numbers and ids. Unlike a no-break space, this changes
 * nothing that is copied.
 */
export function unbroken(text: string): ComponentChildren {
  const parts = text.split(SPECIAL);
  if (parts.length === 1) return text;
  return parts.map((part, index) =>
    index % 2 ? html`<span class=${part.length >= LONG ? "long" : "whole"}>${part}</span>` : part,
  );
}

export function relative(at: number) {
  const text = duration(at - Date.now());
  return html`<time title=${utc(at)}>${at > Date.now() ? `in ${text}` : `${text} ago`}</time>`;
}

export function cell(value: Cell, open: Open): ComponentChildren {
  if (typeof value === "string") return value === "-" ? undefined : unbroken(value);
  if ("at" in value) return relative(value.at);
  if ("runbook" in value) return button(value.label, () => open(value));
  if ("total" in value) {
    return html`<div class="progress">
      <progress max=${value.total} value=${value.done} aria-label="Nodes done" /><span>${unbroken(value.text)}</span>
    </div>`;
  }
  if (value.tone) return badge(value.text, value.tone);
  if (value.command)
    return [unbroken(value.text), html`<code class="repair">${value.command}</code>`];
  if (!value.href) return unbroken(value.text);
  return link(value.text, value.href, value.text.length >= LONG ? "id long" : "id");
}

export interface Row {
  readonly key: string | number;
  readonly cells: readonly ComponentChildren[];
  /** Stands below the cells. */
  readonly advice?: ComponentChildren;
}

/** A table. On a narrow screen each row becomes a list, with the headings as its labels. */
export function table(head: readonly string[], rows: readonly Row[]) {
  const row = ({ key, cells, advice }: Row) => [
    html`<tr key=${key}>${cells.map((each, column) => html`<td data-label=${head[column]}><div>${each}</div></td>`)}</tr>`,
    advice &&
      html`<tr key="${key} advice" class="advice"><td colspan=${head.length}>${advice}</td></tr>`,
  ];
  return html`<table>
    <thead><tr>${head.map((name) => html`<th scope="col">${name}</th>`)}</tr></thead>
    <tbody>${rows.flatMap(row)}</tbody>
  </table>`;
}

function tableOf({ head, rows, hasAdvice }: Table, open: Open) {
  const columns = head.length - Number(hasAdvice ?? false);
  return table(
    head.slice(0, columns),
    rows.map((values, index) => {
      const cells = values.map((each) => cell(each, open));
      // Counted from the end, since new rows come first.
      return { key: rows.length - index, cells: cells.slice(0, columns), advice: cells[columns] };
    }),
  );
}

/** A long table, with the rows that have all words of the page's search. */
function Found({ rows, title, search, open, ...shape }: Table & Searched & { open: Open }) {
  const textOf = (value: Cell) =>
    typeof value === "string"
      ? value
      : "text" in value && [value.text, "alias" in value ? value.alias : ""];
  const found = rows.filter((cells) => matches(cells.flatMap(textOf).join(" "), search));
  const [shown, more] = useFirst(title, found, 50);
  return [shown[0] ? tableOf({ ...shape, rows: shown }, open) : note("Nothing matches."), more];
}

interface Searched {
  readonly title: string;
  readonly search: string;
}

/** Whether a text has all words of a search, in upper or lower case. */
export function matches(text: string, search: string): boolean {
  const lower = text.toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => lower.includes(word));
}

export function timeline(lines: readonly Line[]) {
  const line = ({ at, step, kind, text }: Line) => html`<li class=${kind}>
    <time>${shortTime(at)}</time><span class="text">${unbroken(text)}</span><span class="step">${step}</span>
  </li>`;
  return html`<ol class="timeline">${lines.map(line)}</ol>`;
}

export function card(title: string, aside: ComponentChildren, body: ComponentChildren) {
  return html`<section class="card" key=${title} aria-label=${title}>
    <header><h2>${title}</h2>${aside}</header>
    ${body}
  </section>`;
}

export const note = (text: string) => html`<p class="note">${unbroken(text)}</p>`;

/** A card as the server describes it. @param more what the caller adds to its header and its body, and the page's search. */
export function section(
  { title, facts, lines, ...parts }: Section,
  open: Open,
  more: {
    readonly aside?: ComponentChildren;
    readonly body?: ComponentChildren;
    readonly search?: string;
  } = {},
) {
  return card(
    title,
    [parts.badge && cell(parts.badge, open), more.aside],
    [
      parts.note && note(parts.note),
      facts?.[0] &&
        html`<dl>${facts.map(([name, value]) => html`<div><dt>${name}</dt><dd>${cell(value, open)}</dd></div>`)}</dl>`,
      parts.table?.rows[0] &&
        (more.search === undefined
          ? tableOf(parts.table, open)
          : h(Found, { ...parts.table, title, search: more.search, open })),
      lines?.[0] && timeline(lines),
      more.body,
    ],
  );
}

export function heading(title: ComponentChildren, about: string, actions?: ComponentChildren) {
  return html`<div class="heading">
    <div><h1>${title}</h1><p>${about}</p></div>
    <div class="buttons">${actions}</div>
  </div>`;
}

/** The beginning of a long list, and a button for more of it. @param name tells the lists of a page apart. */
export function useFirst<Item>(name: string, items: readonly Item[], count: number) {
  const [shown, setShown] = useKept(name, count);
  const more =
    items.length > shown &&
    button(`Show more (${items.length - shown} left)`, () => setShown(shown + 100), "more");
  return [items.slice(0, shown), more] as const;
}

interface DialogProps {
  readonly title: string;
  readonly onClose: () => void;
  readonly body: ComponentChildren;
}

/** A modal dialog. The browser keeps the focus inside, closes it on Escape, and gives the focus back. */
export const dialog = (props: DialogProps) => h(Dialog, props);

function Dialog({ title, onClose, body }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    element.current?.showModal();
    element.current?.querySelector<HTMLElement>("input:invalid, select:invalid")?.focus();
  }, []);
  return html`<dialog ref=${element} aria-label=${title} onClose=${onClose}>
    <div class="title"><h2>${title}</h2>${iconButton("close", "Close", () => element.current?.close())}</div>
    ${body}
  </dialog>`;
}

/** A handler that gets the value of an input or a select. */
export const onValue = (take: (value: string) => void) => (event: Event) =>
  take((event.target as HTMLInputElement).value);
