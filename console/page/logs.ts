import { html } from "htm/preact";
import { h } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Choice, Log, Section } from "../server/view.ts";
import { button, matches, note, type Open, onValue, section } from "./parts.ts";
import { useKept } from "./places.ts";

/** A card with logs. One that lets the reader choose an allocation also has a filter. */
export function logsCard({ logs = [], allocations, ...card }: Section, open: Open) {
  const body = allocations ? h(Filtered, { logs, allocations }) : h(Figures, { logs, search: "" });
  return section(card, open, { body });
}

interface FilteredProps {
  readonly logs: readonly Log[];
  readonly allocations: readonly Choice[];
}

function Filtered({ logs, allocations }: FilteredProps) {
  const [search, setSearch] = useKept("logs", "");
  const select = useRef<HTMLSelectElement>(null);
  const chosen = allocations.find(({ isCurrent }) => isCurrent)?.href;
  const isOne = chosen !== allocations[0]?.href;
  // A link further up has chosen the allocation.
  useLayoutEffect(() => {
    if (isOne && document.activeElement?.matches("td a")) select.current?.focus();
  }, [chosen]);
  return html`
    <div class="filters">
      <input type="search" aria-label="Filter the logs" placeholder="Filter by a word" value=${search} onInput=${onValue(setSearch)} />
      <select ref=${select} aria-label="Logs of" value=${chosen} onChange=${onValue((href) => location.assign(href))}>
        ${allocations.map(({ text, href }) => html`<option key=${href} value=${href}>${text}</option>`)}
      </select>
    </div>
    ${h(Figures, { key: chosen, logs, search })}`;
}

/** The logs with a match. One that the reader has opened keeps its text, while newer lines push that out of the server's tail. */
function Figures({ logs, search }: { readonly logs: readonly Log[]; readonly search: string }) {
  const [opened, setOpened] = useState<readonly Log[]>([]);
  const found = [...new Map([...logs, ...opened].map((log) => [log.title, log])).values()].filter(
    ({ text }) => text.split("\n").some((line) => matches(line, search)),
  );
  const figure = (log: Log) => {
    const isWhole = opened.includes(log);
    const toggle = () =>
      setOpened(isWhole ? opened.filter((each) => each !== log) : [...opened, log]);
    return h(Figure, { key: log.title, log, search, isWhole, toggle });
  };
  return found[0] ? found.map(figure) : logs[0] && note("No recent line matches.");
}

interface FigureProps {
  readonly log: Log;
  readonly search: string;
  readonly isWhole: boolean;
  readonly toggle: () => void;
}

/** A longer line is folded until the reader asks for the whole log. */
const MAX_LINE_LENGTH = 300;

/** The last lines of a log, or the last that have all words of the filter. A button shows the whole log around them. */
function Figure({ log, search, isWhole, toggle }: FigureProps) {
  const { title, about, text, shown } = log;
  const box = useRef<HTMLElement>(null);
  useLayoutEffect(() => {
    const pre = box.current;
    const match = [...(pre?.querySelectorAll("mark") ?? [])].at(-1);
    pre?.scrollTo(0, match ? match.offsetTop - pre.clientHeight / 4 : pre.scrollHeight);
  }, [isWhole, search]);
  const isFiltered = search.trim() !== "";
  const all = text ? text.split("\n") : [];
  const found = all.filter((line) => matches(line, search));
  const last = found.slice(-shown);
  const isCut = last.length < all.length || last.some(({ length }) => length > MAX_LINE_LENGTH);
  const counts = [
    isFiltered && `${found.length} of the last ${all.length} lines match`,
    !isWhole &&
      last.length < found.length &&
      `the last ${last.length}${isFiltered ? "" : ` of ${all.length} lines`} are shown`,
    isWhole && "paused while open",
  ].filter(Boolean);
  const lines = isWhole
    ? all.map((line) => [
        isFiltered && matches(line, search) ? html`<mark>${line}</mark>` : line,
        "\n",
      ])
    : last.map(folded).join("\n");
  const more = isFiltered ? "Show in context" : "Show all";
  return html`<figure class="log">
    ${about && html`<p>${about}</p>`}
    <figcaption>
      <span>${title}${counts[0] && `: ${counts.join(", ")}`}</span>
      ${(isWhole || isCut) && button(isWhole ? "Show less" : more, toggle, "toggle")}
    </figcaption>
    ${text && html`<pre ref=${box} class=${isWhole ? "scrolls" : ""} tabindex=${isWhole ? 0 : undefined}>${lines}</pre>`}
  </figure>`;
}

function folded(line: string): string {
  const rest = line.length - MAX_LINE_LENGTH;
  return rest > 0 ? `${line.slice(0, MAX_LINE_LENGTH)} … (${rest} more characters)` : line;
}
