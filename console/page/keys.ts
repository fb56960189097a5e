import { html } from "htm/preact";
import { dialog } from "./parts.ts";

/** The pages, and the key that leads to each after `g`. `j`, `c` and `s` are those of Nomad's UI. */
export const PAGES = [
  { list: "overview", title: "Overview", key: "o" },
  { list: "services", title: "Services", key: "j" },
  { list: "nodes", title: "Nodes", key: "c" },
  { list: "servers", title: "Servers", key: "s" },
  { list: "runs", title: "Runs", key: "r" },
  { list: "rotations", title: "Rotations", key: "k" },
  { list: "dead-letters", title: "Dead letters", key: "d" },
] as const;

const ROWS = "main td:first-child a, .needs .button";

/** Handles the keyboard shortcuts. @returns a call that ends this. */
export function listenToKeys(showHelp: () => void): () => void {
  let last = "";
  function onKey(event: KeyboardEvent) {
    const target = event.target as HTMLElement;
    if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector("dialog")) return;
    if (target.matches("input, select")) {
      if (event.key === "ArrowDown" && target.matches("input")) move(ROWS, 1);
      return;
    }
    const keys = last === "g" ? `g ${event.key}` : event.key;
    last = event.key;
    const shortcuts: Record<string, () => void> = {
      ...Object.fromEntries(PAGES.map(({ list, key }) => [`g ${key}`, () => go(list)])),
      "g t": () => go("overview", "a.square"),
      "/": focusSearch,
      j: () => move(ROWS, 1),
      k: () => move(ROWS, -1),
      t: switchTheme,
      "?": showHelp,
      ...(target.matches(".square") && {
        ArrowRight: () => move("a.square", 1),
        ArrowLeft: () => move("a.square", -1),
        ArrowDown: () => move("a.square", columnsAround(target)),
        ArrowUp: () => move("a.square", -columnsAround(target)),
      }),
    };
    if (keys in shortcuts) event.preventDefault();
    shortcuts[keys]?.();
  }
  addEventListener("keydown", onKey);
  return () => removeEventListener("keydown", onKey);
}

function go(list: string, focused = "main"): void {
  location.hash = `#/${list}`;
  // The page is drawn at once, so that the next key already goes to what has the focus.
  dispatchEvent(new Event("hashchange"));
  setTimeout(() => document.querySelector<HTMLElement>(focused)?.focus());
}

function focusSearch(): void {
  const own = document.querySelector<HTMLElement>("[type=search]");
  if (own) own.focus();
  else go("nodes", "[type=search]");
}

function move(selector: string, by: number): void {
  const all = [...document.querySelectorAll<HTMLElement>(selector)];
  all[all.indexOf(document.activeElement as HTMLElement) + by]?.focus();
}

function columnsAround(square: HTMLElement): number {
  return getComputedStyle(square.parentElement ?? square).gridTemplateColumns.split(" ").length;
}

/** Uses the theme that the user has chosen, else that of the system. */
export function applyTheme(): void {
  document.documentElement.style.colorScheme = localStorage.getItem("theme") ?? "";
}

export function switchTheme(): void {
  const ofSystem = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  localStorage.setItem(
    "theme",
    (localStorage.getItem("theme") ?? ofSystem) === "dark" ? "light" : "dark",
  );
  applyTheme();
}

export function keysDialog(onClose: () => void) {
  const all = {
    ...Object.fromEntries(PAGES.map(({ title, key }) => [title, `g ${key}`])),
    Pools: "g t",
    "Search this page, or else the nodes": "/",
    "Next and previous row": "j k",
    "Move between squares": "← ↑ ↓ →",
    "Light or dark theme": "t",
    "This list": "?",
  };
  const row = ([does, keys]: [string, string]) =>
    html`<div><dt>${does}</dt><dd>${keys.split(" ").map((key) => html`<kbd>${key}</kbd>`)}</dd></div>`;
  return dialog({
    title: "Keyboard shortcuts",
    onClose,
    body: html`<dl class="keys">${Object.entries(all).map(row)}</dl>`,
  });
}
