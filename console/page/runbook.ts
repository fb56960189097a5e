import { html } from "htm/preact";
import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import type { Action, DryRun, FormField, View } from "../server/view.ts";
import { post } from "./live.ts";
import { cell, dialog, mark, onValue, table, timeline } from "./parts.ts";

interface Props {
  readonly action: Action;
  readonly view: View;
  readonly isLive: boolean;
  /** The dry run of what the form says now; empty if there is none. */
  readonly dryRunId: string;
  readonly setDryRunId: (id: string) => void;
  readonly onClose: () => void;
}

/** The form of a runbook. It starts only what a dry run has shown: every change needs another one. */
export function RunbookDialog({ action, view, isLive, dryRunId, setDryRunId, onClose }: Props) {
  const { runbooks, readOnly, name, region } = view.setup;
  const [form, setForm] = useState({ runbook: action.runbook, fields: action.fields });
  const [{ command, ofForm }, setCommand] = useState({ command: "", ofForm: form });
  const [copied, setCopied] = useState<string>();
  const [error, setError] = useState("");
  const [isSending, setSending] = useState(false);
  const { does = "", fields = [] } = runbooks[form.runbook] ?? {};
  const result = view.dryRun?.id === dryRunId ? view.dryRun : undefined;
  const fail = ({ message }: Error) => setError(message);
  const end = useRef<HTMLElement>(null);

  useEffect(() => {
    let isLatest = true;
    const show = (text: string) => isLatest && setCommand({ command: text, ofForm: form });
    post("/command", form).then(show, (error) => {
      show("");
      fail(error);
    });
    return () => {
      isLatest = false;
    };
  }, [form]);
  useLayoutEffect(() => {
    if (dryRunId || error) end.current?.scrollIntoView({ block: "nearest" });
  }, [dryRunId, result?.state, error]);

  function change(changed: Partial<typeof form>) {
    setForm((before) => ({
      ...before,
      ...changed,
      fields: { ...before.fields, ...changed.fields },
    }));
    setDryRunId("");
    setError("");
  }
  function send(path: string, body: object, then: (id: string) => void) {
    setSending(true);
    setError("");
    post(path, body)
      .then(then, fail)
      .finally(() => setSending(false));
  }
  function dryRun(event: Event) {
    event.preventDefault();
    setDryRunId("");
    send("/dry-run", form, setDryRunId);
  }
  const start = () =>
    send("/run", { dryRun: dryRunId }, (id) => {
      onClose();
      location.hash = `#/runs/${id}`;
    });
  const copy = () => navigator.clipboard.writeText(command).then(() => setCopied(command), fail);

  const choice = { field: "runbook", text: "", isRequired: true, choices: Object.keys(runbooks) };
  const inputs = [
    Object.keys(action.fields).length === 0 &&
      input(choice, form.runbook, (runbook) => change({ runbook })),
    html`<p class="muted">${withCode(does)}</p>`,
    fields.map((each) =>
      input(each, form.fields[each.field] ?? "", (value) =>
        change({ fields: { [each.field]: value } }),
      ),
    ),
  ];
  const unread = view.sources.find(({ title }) => title === "The dry run")?.why;
  const problem = error || unread || (!isLive && "The connection to the console is lost.");
  const isBlocked = Boolean(readOnly) || isSending || !isLive;
  const hasPassed = result?.state === "passed";
  const missing = fields
    .filter(
      ({ field, isRequired, byDefault }) => isRequired && !byDefault && !form.fields[field]?.trim(),
    )
    .map(({ field }) => labelOf(field));
  const copying = missing[0]
    ? html`<span class="muted">Fill in: ${missing.join(", ")}</span>`
    : command &&
      html`<button type="button" class="button" disabled=${ofForm !== form} onClick=${copy}>${copied === command ? "Copied" : "Copy"}</button>`;
  const body = html`<form onSubmit=${dryRun}>
    <div class="body">
      <fieldset disabled=${isSending}>${inputs}</fieldset>
      <div ref=${end} aria-live="polite">
        ${dryRunId && resultOf(result)}
        ${problem && html`<div class="banner bad" role="alert">${mark("bad")}<p>${problem}</p></div>`}
      </div>
    </div>
    <div class="foot">
      <div class="command"><code>${command}</code>${copying}</div>
      <p class="muted">${readOnly ?? `On ${name} in ${region}.`}</p>
      <button class="button ${hasPassed ? "" : "primary"}" disabled=${isBlocked}>Dry run</button>
      <button type="button" class="button ${hasPassed ? "primary" : ""}" disabled=${isBlocked || !hasPassed}
        onClick=${start}>${form.runbook}</button>
    </div>
  </form>`;
  return dialog({ title: form.runbook, onClose, body });
}

const RESULTS = {
  waiting: ["idle", "Dry run"],
  // Not green: something may block the run.
  passed: ["busy", "Dry run finished"],
  failed: ["bad", "Dry run failed"],
} as const;

function resultOf(result: DryRun | undefined) {
  const [tone, title] = RESULTS[result?.state ?? "waiting"];
  const journal = result?.lines[0] && timeline(result.lines);
  const tables = result?.plan?.map(({ head, rows }) =>
    table(
      head,
      rows.map((cells, key) => ({ key, cells: cells.map((each) => cell(each, () => {})) })),
    ),
  );
  return html`<div class="card">
    <div class="banner ${tone}">${mark(tone)}<p><strong>${title}.</strong> ${result?.why}</p></div>
    ${tables}
    ${tables ? html`<details><summary class="note">Journal</summary>${journal}</details>` : journal}
  </div>`;
}

function input(
  { field, text, isRequired, byDefault, choices }: FormField,
  value: string,
  take: (value: string) => void,
) {
  const id = `field-${field}`;
  const common = {
    id,
    required: isRequired,
    "aria-describedby": `${id}-help`,
    onInput: onValue(take),
  };
  const control = choices
    ? html`<select ...${common} value=${value || byDefault || ""}>
        <option value="" hidden>Choose …</option>
        ${choices.map((each) => html`<option>${each}</option>`)}
      </select>`
    : html`<input ...${common} value=${value} placeholder=${byDefault} autocomplete="off" />`;
  return html`<div class="field" key=${field}>
    <label for=${id}>${labelOf(field)}</label>${control}
    <small id="${id}-help">${isRequired && text && html`<strong>${"Required. "}</strong>`}${withCode(text)}</small>
  </div>`;
}

function labelOf(field: string): string {
  return field.replace(/[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`);
}

/** The descriptions of runbooks have names in backticks. */
function withCode(text: string) {
  return text.split("`").map((part, index) => (index % 2 ? html`<code>${part}</code>` : part));
}
