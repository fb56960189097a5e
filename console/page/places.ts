/** What the reader had typed, unfolded and scrolled to on each page of the browser's history, so that Back returns there. */
import { useLayoutEffect, useState } from "preact/hooks";

const places = new Map<string, Map<string, unknown>>();

/** The history holds only a key, since browsers limit how often its state may change. */
function currentPlace(): Map<string, unknown> {
  if (!history.state) history.replaceState(crypto.randomUUID(), "");
  const place = places.get(history.state) ?? new Map();
  places.set(history.state, place);
  return place;
}

/** As `useState`, for a value that belongs to the current entry of the history. */
export function useKept<Value>(name: string, initial: Value): [Value, (value: Value) => void] {
  const [value, setValue] = useState(() => (currentPlace().get(name) as Value) ?? initial);
  const keep = (changed: Value) => {
    currentPlace().set(name, changed);
    setValue(changed);
  };
  return [value, keep];
}

/** As `useState`, for the page's search, which is part of its address: `#/services?search=down`. */
export function useSearch(): [string, (search: string) => void] {
  const [, redraw] = useState<object>();
  const [path, query] = location.hash.split("?");
  const keep = (search: string) => {
    history.replaceState(
      history.state,
      "",
      search ? `${path}?${new URLSearchParams({ search })}` : path,
    );
    redraw({});
  };
  return [new URLSearchParams(query).get("search") ?? "", keep];
}

/** Scrolls a new page to its top, and one that the reader returns to where it was. The browser would do so before it is drawn. */
export function useScrollPosition(path: string, isDrawn: boolean): void {
  useLayoutEffect(() => {
    history.scrollRestoration = "manual";
    scrollTo(0, isDrawn ? Number(currentPlace().get("top") ?? 0) : 0);
    if (!isDrawn) return undefined;
    const remember = () => currentPlace().set("top", scrollY);
    addEventListener("scroll", remember);
    return () => removeEventListener("scroll", remember);
  }, [path, isDrawn]);
}
