import { useLayoutEffect, useState } from "preact/hooks";
import type { NodeView } from "../../views/types.ts";
import type { Update, View } from "../server/view.ts";

/** The browser keeps it for this origin, port included, so other tabs have it and other servers do not. */
const key = () => localStorage.getItem("key") ?? "";

/** Asks the console's server. @throws {Error} with a sentence for the user. */
export async function post(path: string, body: object, secret = key()): Promise<string> {
  const request = {
    method: "POST",
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(30_000),
  };
  const answer = await fetch(`${path}?key=${encodeURIComponent(secret)}`, request).catch(
    (cause) => {
      const doubt =
        path === "/run" ? " The request may have been sent; sending it again is safe." : "";
      throw new Error(`No answer from "drover console".${doubt}`, { cause });
    },
  );
  const text = await answer.text();
  if (!answer.ok) throw new Error(text);
  return text;
}

/** Exchanges the token in the address, if there is one, for the key. */
export async function logIn(): Promise<void> {
  const [, token] = /^#token=(.*)/.exec(location.hash) ?? [];
  if (!token) return;
  history.replaceState(null, "", "/#/");
  // A browser that opens its address twice has the key already. Any other is told when its stream is refused.
  localStorage.setItem("key", await post("/login", {}, token).catch(key));
}

const MAX_DISMISSED = 50;
const readDismissed = (): string => localStorage.getItem("dismissed") ?? "";

/** Takes a need off this browser's list. */
export function dismiss(need: string): void {
  const all = [...readDismissed().split(" "), need];
  localStorage.setItem("dismissed", all.slice(-MAX_DISMISSED).join(" "));
  // The browser sends this event only to the other tabs.
  dispatchEvent(new Event("storage"));
}

export interface Live {
  readonly connection: "connecting" | "live" | "lost" | "refused";
  readonly heardAt: number;
  readonly view?: View;
  readonly nodes: readonly NodeView[];
  /** The page that the view belongs to. */
  readonly path?: string;
}

/** The server sends at least one event a second. */
const SILENT_MILLISECONDS = 8_000;

/** Follows the one stream of this tab. A hidden tab closes it, so that nothing is read for nobody. */
export function useLive(list: string, id: string, choices: string, dryRun: string): Live {
  const [live, setLive] = useState<Live>({ connection: "connecting", heardAt: 0, nodes: [] });
  const isHidden = useBrowser("visibilitychange", () => document.hidden);
  const dismissed = useBrowser("storage", readDismissed);
  useLayoutEffect(() => {
    const become = (connection: Live["connection"]) =>
      setLive((before) => ({ ...before, connection }));
    if (isHidden) return become("connecting");
    const query = new URLSearchParams({ key: key(), list, id, choices, dryRun });
    for (const need of dismissed.match(/\S+/g) ?? []) query.append("dismissed", need);
    const events = new EventSource(`/events?${query}`);
    const byId = new Map<string, NodeView>();
    let nodes: NodeView[] = [];
    let silence = setTimeout(become, SILENT_MILLISECONDS, "lost");
    events.onopen = () => {
      byId.clear();
      nodes = [];
    };
    events.onerror = () => {
      clearTimeout(silence);
      become(events.readyState === EventSource.CLOSED ? "refused" : "lost");
    };
    events.onmessage = ({ data }) => {
      const update: Update = JSON.parse(data);
      clearTimeout(silence);
      silence = setTimeout(become, SILENT_MILLISECONDS, "lost");
      for (const node of update.nodes) byId.set(node.id, node);
      for (const gone of update.gone) byId.delete(gone);
      if (update.nodes.length + update.gone.length > 0)
        nodes = [...byId.values()].sort((a, b) => (a.id < b.id ? -1 : 1));
      setLive(({ view }) => ({
        connection: "live",
        heardAt: Date.now(),
        view: { ...view, ...update.view } as View,
        nodes,
        path: `${list}/${id}`,
      }));
    };
    return () => {
      clearTimeout(silence);
      events.close();
    };
  }, [list, id, choices, dryRun, isHidden, dismissed]);
  return live;
}

/** A value of the browser that is read again after each such event. */
export function useBrowser<Value>(event: string, read: () => Value): Value {
  const [, redraw] = useState<Event>();
  useLayoutEffect(() => {
    addEventListener(event, redraw);
    return () => removeEventListener(event, redraw);
  }, [event]);
  return read();
}
