import { html } from "htm/preact";
import { h, render } from "preact";
import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import type { SourceState } from "../../views/types.ts";
import type { Action, View } from "../server/view.ts";
import { applyTheme, keysDialog, listenToKeys, PAGES, switchTheme } from "./keys.ts";
import { type Live, logIn, useBrowser, useLive } from "./live.ts";
import { Overview } from "./overview.ts";
import { NodeList, page } from "./pages.ts";
import { badge, button, heading, icon, iconButton, mark, type Open, relative } from "./parts.ts";
import { useScrollPosition } from "./places.ts";
import { RunbookDialog } from "./runbook.ts";

/** Such as `#/services/shop/web?range=day`. The slashes in an id may be encoded. */
const ADDRESS = /^#\/([^/?]*)\/?([^?]*)\??(.*)/;

function App() {
  const [, first, second = "", query = ""] =
    ADDRESS.exec(useBrowser("hashchange", () => location.hash)) ?? [];
  const { list, title } = PAGES.find((each) => each.list === first) ?? PAGES[0];
  // Unlike decodeURIComponent, this does not throw for an address that was cut off.
  const id = new URLSearchParams(`id=${second}`).get("id") ?? "";
  // The browser does the search, so typing needs no new stream.
  const choices = new URLSearchParams(query);
  choices.delete("search");
  const [action, setAction] = useState<Action>();
  const [dryRun, setDryRun] = useState<{ readonly of?: Action; readonly id: string }>({ id: "" });
  const [showsKeys, setShowsKeys] = useState(false);
  // The answer to a dialog that was closed must not count for the next one.
  const dryRunId = dryRun.of === action ? dryRun.id : "";
  const [open] = useState<Open>(() => (opened: Action) => setAction({ ...opened }));
  const live = useLive(list, id, String(choices), dryRunId);
  const { view } = live;
  const isLive = live.connection === "live";
  const needs = view?.status.needs.length ?? 0;
  useBrowser("second", Date.now);
  useEffect(() => listenToKeys(() => setShowsKeys(true)), []);
  useEffect(() => {
    document.title = `${id || title} · ${view?.setup.name ?? "Drover"}`;
  });
  useLayoutEffect(() => {
    // A form belongs to the page on which it was opened.
    setAction(undefined);
    document.querySelector("main")?.focus({ preventScroll: true });
  }, [list, id]);
  const drawn = content(live, list, id, open);
  useScrollPosition(`${list}/${id}`, drawn !== undefined);

  const entry = (
    each: (typeof PAGES)[number],
  ) => html`<a href="#/${each.list}" aria-current=${each.list === list && "page"}>
    ${icon(each.list)}${each.title}
    ${each.list === "overview" && needs > 0 && html`<span class="count ${view?.status.tone}">${needs}</span>`}
  </a>`;
  const form =
    view &&
    action &&
    h(RunbookDialog, {
      action,
      view,
      isLive,
      dryRunId,
      setDryRunId: (id) => setDryRun({ of: action, id }),
      onClose: () => setAction(undefined),
    });
  return html`
    <header class="top">
      <a class="brand" href="#/"><img src="/logo.svg" alt="" width="22" height="22" />Drover</a>
      <div class="where">${view && where(view, open)}</div>
      <div class="tools">
        ${badge(...CONNECTIONS[live.connection])}
        ${iconButton("keys", "Keyboard shortcuts", () => setShowsKeys(true))}
        ${iconButton("theme", "Switch the theme", switchTheme)}
      </div>
    </header>
    <nav aria-label="Pages"><div>${PAGES.map(entry)}</div></nav>
    <main tabindex="-1">
      ${isLive ? unread(view?.sources ?? []) : disconnected(live)}
      <div class="page ${isLive ? "" : "stale"}">${drawn ?? heading(id || title, "")}</div>
    </main>
    ${form}
    ${showsKeys && keysDialog(() => setShowsKeys(false))}`;
}

const CONNECTIONS: Readonly<Record<Live["connection"], Parameters<typeof badge>>> = {
  connecting: ["connecting", "idle"],
  live: ["live", "ok"],
  lost: ["offline", "bad"],
  refused: ["not signed in", "bad"],
};

function content({ view, nodes, path, connection }: Live, list: string, id: string, open: Open) {
  if (!view) return undefined;
  if (list === "overview") {
    const { status } = view;
    const last = {
      ...status,
      tone: "idle" as const,
      sentence: "The current state is not known.",
      detail: `Last seen: ${status.sentence} ${status.detail}`,
    };
    return h(Overview, {
      view: connection === "live" ? view : { ...view, status: last },
      nodes,
      open,
    });
  }
  if (list === "nodes" && !id) return h(NodeList, { nodes, sites: view.sites });
  return view.page && path === `${list}/${id}` ? page(view.page, open) : undefined;
}

/** Which deployment this is. One on AWS has a colour of its own. */
function where({ setup, status: { mode } }: View, open: Open) {
  const setMode = () => open({ label: "Set mode", runbook: "Set Mode", fields: { mode: "" } });
  return html`
    <strong class="deployment ${setup.isLocal ? "" : "aws"}">${setup.name}</strong>
    <span class="muted">${setup.account} · ${setup.region}</span>
    ${button(`mode: ${mode}`, setMode, `badge ${mode === "act" ? "idle" : "warn"}`)}
    ${setup.readOnly && badge("read-only", "idle")}`;
}

function disconnected({ connection, heardAt }: Live) {
  if (connection === "connecting") return undefined;
  const [title, advice] =
    connection === "lost"
      ? [
          "The connection is lost.",
          "Is the console still running in your terminal? The page keeps trying.",
        ]
      : [
          "This browser is not signed in.",
          "Each address works once: open the latest one that the console has printed.",
        ];
  return html`<div class="banner bad">
    ${mark("bad")}
    <p>
      <span role="alert"><strong>${title}</strong> ${advice}</span>
      ${heardAt > 0 && html` What you see is from ${relative(heardAt)}.`}
    </p>
  </div>`;
}

/** The sources that are not live, with the age of what is shown of them. Those with the same reason share a line. */
function unread(sources: readonly SourceState[]) {
  const missing = sources.filter(({ why, asOf }) => why || asOf);
  if (missing.length === 0) return undefined;
  const tone = missing.some(({ state }) => state === "failed") ? "warn" : "idle";
  const line = ([why, some]: [string, SourceState[]]) => {
    const times = some.flatMap(({ asOf }) => asOf ?? []);
    return html`<li>
      <strong>${some.map(({ title }) => title).join(", ")}</strong>
      ${times[0] && html` (as of ${relative(Math.min(...times))})`}: ${why}
    </li>`;
  };
  const reasons = Map.groupBy(missing, ({ state, why = "waiting for an answer" }) =>
    state === "not-asked" ? `not asked, because ${why}` : why,
  );
  return html`<section class="banner ${tone}" aria-label="What the console can't see">
    ${mark(tone)}<ul>${[...reasons].map(line)}</ul>
  </section>`;
}

applyTheme();
await logIn();
// An address that is pasted into an open tab differs only in its fragment, which loads nothing.
addEventListener("hashchange", () => location.hash.startsWith("#token=") && location.reload());
setInterval(() => dispatchEvent(new Event("second")), 1_000);
render(h(App, {}), document.getElementById("app") ?? document.body);
