import type { NodeView, Pool, SourceState } from "../../views/types.ts";

/** What the console's server sends to its page. Times are milliseconds since 1970. */

/** A status colour. `idle` also stands for what is not known. */
export type Tone = "ok" | "busy" | "warn" | "bad" | "idle";

/** All that a browser shows, beside the nodes. */
export interface View {
  readonly setup: Setup;
  readonly status: Status;
  readonly sources: readonly SourceState[];
  readonly pools: readonly Pool[];
  readonly sites: readonly Site[];
  /** Runs that have not ended. */
  readonly running: Table;
  /** The jobs that Nomad can't place; null if there are none. */
  readonly unplaced: Section | null;
  /** Null for the overview and the list of nodes, which the browser draws from the nodes. */
  readonly page: Page | null;
  readonly dryRun: DryRun | null;
}

/** An event of the stream. The first has everything, later ones what has changed. */
export interface Update {
  readonly view: Partial<View>;
  readonly nodes: readonly NodeView[];
  readonly gone: readonly string[];
}

/** A site outside AWS. */
export interface Site {
  readonly name: string;
  readonly nodePool: string;
  /** What the last sweep saw, which is known without a route to Nomad. */
  readonly state: string;
  readonly nodeIds: readonly string[];
}

export interface Setup {
  readonly name: string;
  readonly account: string;
  readonly region: string;
  readonly isLocal: boolean;
  /** Why no runbook can be started. */
  readonly readOnly?: string;
  readonly runbooks: Readonly<
    Record<string, { readonly does: string; readonly fields: readonly FormField[] }>
  >;
}

export interface FormField {
  readonly field: string;
  readonly text: string;
  readonly isRequired: boolean;
  readonly byDefault?: string;
  readonly choices?: readonly string[];
}

export interface Status {
  readonly tone: Tone;
  readonly sentence: string;
  readonly detail: string;
  readonly mode: string;
  readonly needs: readonly Need[];
}

/** Something that needs a person. */
export interface Need {
  readonly tone: "warn" | "bad";
  readonly title: string;
  readonly why: string;
  readonly command: string;
  /** A command for when the advice has been followed, and the words that announce it. */
  readonly afterwards?: { readonly text: string; readonly command: string } | undefined;
  readonly since?: number | undefined;
  readonly href?: string;
  readonly action?: Action;
  /** By this a browser can dismiss it. Only what has ended has one. */
  readonly key?: string;
}

/** A button that opens the form of a runbook. */
export interface Action {
  readonly label: string;
  readonly runbook: string;
  readonly fields: Readonly<Record<string, string>>;
}

export interface Text {
  readonly text: string;
  readonly href?: string;
  /** Makes it a badge. */
  readonly tone?: Tone;
  /** A command that stands below the text. */
  readonly command?: string;
  /** Another name by which a search finds it. */
  readonly alias?: string;
}

/** A progress bar with its text. */
export interface Bar {
  readonly done: number;
  readonly total: number;
  readonly text: string;
}

export type Cell = string | Text | Action | Bar | { readonly at: number };

export interface Table {
  readonly head: readonly string[];
  readonly rows: readonly (readonly Cell[])[];
  /** The last column has sentences, which stand below their row in its whole width. */
  readonly hasAdvice?: boolean;
}

/** A series, with its reservation if it has one. */
export interface Chart {
  readonly title: string;
  readonly unit: string;
  readonly values: readonly (number | null)[];
  readonly reserved?: readonly (number | null)[] | undefined;
  readonly latest: string;
  readonly highest: string;
}

interface Mark {
  readonly at: number;
  readonly kind: "deployment" | "restart" | "drain";
}

/** Charts with the same times and marks. */
export interface Charts {
  readonly times: readonly number[];
  readonly charts: readonly Chart[];
  readonly marks: readonly Mark[];
  /** The latest marks in words. */
  readonly listed: readonly (Mark & { readonly text: string })[];
}

export interface Line {
  readonly at: number;
  readonly step: string;
  readonly kind: "saw" | "did" | "would";
  readonly text: string;
}

/** The end of a log. */
export interface Log {
  readonly title: string;
  /** A sentence above it. */
  readonly about?: string;
  readonly text: string;
  /** How many of its last lines are shown at first. A filter searches all. */
  readonly shown: number;
}

/** One of several addresses of the same page. */
export interface Choice {
  readonly text: string;
  readonly href: string;
  readonly isCurrent: boolean;
}

/** A card of a page. */
export interface Section {
  readonly title: string;
  readonly badge?: Text;
  readonly note?: string;
  readonly facts?: readonly (readonly [name: string, value: Cell])[];
  readonly table?: Table;
  /** What tasks have written. */
  readonly logs?: readonly Log[];
  /** Whose logs are shown: first all allocations, then each. */
  readonly allocations?: readonly Choice[];
  readonly lines?: readonly Line[];
  readonly charts?: Charts;
  /** Links that choose how far back the charts go. */
  readonly ranges?: readonly Choice[];
}

export interface Page {
  readonly title: string;
  readonly about: string;
  /** The node that it is about. */
  readonly node?: NodeView;
  readonly actions?: readonly Action[];
  /** To other programs. */
  readonly links?: readonly Required<Pick<Text, "text" | "href">>[];
  /** The page has a search field for the tables of its sections, which show their rows bit by bit. */
  readonly isSearchable?: boolean;
  /** Cards side by side, above the others. */
  readonly columns?: readonly Section[];
  readonly sections: readonly Section[];
}

export interface DryRun {
  readonly id: string;
  readonly lines: readonly Line[];
  /** What would move how, and how to lift what blocks. */
  readonly plan?: readonly Table[];
  readonly state: "waiting" | "passed" | "failed";
  readonly why: string;
}
