import type { ProbeRun } from "../cluster/ports/probes.ts";
import { isServersGroup } from "../contracts/config/cluster.ts";
import { type Policies, policiesOf } from "../contracts/config/groups.ts";
import type { Config } from "../contracts/config/index.ts";
import type { RunbookRequestOf } from "../contracts/events/runbooks.ts";
import type { GroupName, InstanceId, NodeId } from "../contracts/ids.ts";
import type { FailedLaunch } from "../contracts/stored/failed-launches.ts";
import { groupOfRun, type RunNode } from "../contracts/stored/run-item.ts";
import { again, type Result } from "../engine/engine.ts";
import { PortError } from "../engine/ports/index.ts";
import type { Need, NodeParts, Parts, RollView, RunRecord } from "./view.ts";

export type RunOutcome = NonNullable<RunRecord["finished"]>["outcome"];
export type RunResult = Exclude<Result<RunOutcome>, { kind: "next" }>;
export type Surge = NonNullable<RunRecord["surge"]>;

/** A change that a pass makes. Each is idempotent, and the next pass repeats it if it had no effect. */
export type RollAction =
  /** Sends each node's request, as stored in the run record, to the flow that handles the node. */
  | { readonly kind: "ask"; readonly nodes: readonly RunNode[] }
  /** Cordons the nodes that the record's `cordon` lists. */
  | { readonly kind: "cordon" }
  | { readonly kind: "uncordon"; readonly why: string }
  | { readonly kind: "raise-maximum" | "lower-maximum"; readonly from: number; readonly to: number }
  | { readonly kind: "raise-size"; readonly from: number; readonly to: number }
  /** Takes the next step of `lowerSize`. */
  | { readonly kind: "lower-size"; readonly to: number | undefined }
  /** Sets the image in the group's launch template. */
  | { readonly kind: "try-image" | "revert-image"; readonly image: string; readonly text: string }
  | { readonly kind: "start-probe" | "end-probe"; readonly run: ProbeRun }
  | { readonly kind: "report-launches"; readonly failure: FailedLaunch }
  /** Removes the group's failed launch if its machine had joined. The sweep ends the others. */
  | { readonly kind: "clear-launches" }
  /** Terminates instances of the warm pool. */
  | { readonly kind: "terminate"; readonly ids: readonly InstanceId[] };

/**
 * A step of a roll. It reads the view, and changes only the `Roll`. @returns undefined to continue with the next step.
 */
export type RollStep = (roll: Roll) => RunResult | undefined;

/** Thrown when a step needs a part of the view that has not been read. The pass reads it, and decides again. */
export class Unread extends Error {
  readonly need: Need;

  constructor(need: Need) {
    super(`${need.part} was not read`);
    this.need = need;
  }
}

/** One decision about a roll: the record as it is to be, the actions, and the lines for the journal. */
export class Roll {
  record: RunRecord;
  readonly actions: RollAction[] = [];
  readonly notes: string[] = [];
  readonly now: Date;
  readonly config: Config;
  readonly #view: RollView;

  constructor(view: RollView, record: RunRecord, now: Date) {
    this.#view = view;
    this.config = view.config;
    this.record = record;
    this.now = now;
  }

  /**
   * Returns a part of the view. Like `readEach`, it throws `Unread` if the part has not been read yet, and the part's
   * `PortError` if its read has failed.
   */
  read<Name extends keyof Parts>(part: Name): Parts[Name] {
    if (!(part in this.#view.parts)) throw new Unread({ part });
    const value: unknown = this.#view.parts[part];
    if (value instanceof PortError) throw value;
    return value as Parts[Name];
  }

  /** @returns a value for each id, in their order. */
  readEach<Name extends keyof NodeParts>(part: Name, ids: readonly NodeId[]): NodeParts[Name][] {
    const known = this.#view.byNode[part] as Map<NodeId, NodeParts[Name]> | undefined;
    const missing = ids.filter((id) => !known?.has(id));
    if (missing.length > 0) throw this.#view.errors?.[part] ?? new Unread({ part, ids: missing });
    return ids.map((id) => known?.get(id) as NodeParts[Name]);
  }

  /** The run's request. Requests for the runbooks Empty Group and Replace Nodes have only some of these fields. */
  get asked(): Partial<RunbookRequestOf<"Roll Group">> {
    return this.record.asked ?? {};
  }

  get groupName(): GroupName {
    return (groupOfRun(this.record) ?? this.nodes[0]?.group) as GroupName;
  }

  get isServers(): boolean {
    return isServersGroup(this.config, this.groupName);
  }

  isRaftPeer(id: InstanceId): boolean {
    return !this.config.cluster && this.read("raftPeers").includes(id);
  }

  get policies(): Policies {
    return policiesOf(this.config, this.groupName);
  }

  get nodes(): readonly RunNode[] {
    return this.record.nodes ?? [];
  }

  node(id: NodeId): RunNode | undefined {
    return this.nodes.find(({ nodeId }) => nodeId === id);
  }

  get surge(): Surge {
    return this.record.surge ?? { count: 0, size: 0, added: [] };
  }

  update(change: Partial<RunRecord>): void {
    this.record = { ...this.record, ...change };
  }

  updateSurge(change: Partial<Surge>): void {
    this.update({ surge: { ...this.surge, ...change } });
  }

  updateImagePatching(change: NonNullable<RunRecord["patch"]>): void {
    this.update({ patch: { ...this.record.patch, ...change } });
  }

  /** Marks the run as stopped. The next pass, with that stored, withdraws the requests of the nodes that are still waiting. */
  stop(
    why: string,
    failedInstance?: InstanceId,
    more: Pick<NonNullable<RunRecord["stopped"]>, "awaitedSince" | "isExplainedByJob"> = {},
  ): RunResult {
    this.update({ stopped: { why, at: this.now, failedInstance, ...more } });
    return again(1, `the run is stopping: ${why}`);
  }
}

/** Returns a `PortError` instead of throwing it, for a part that a step can do without. */
export function orError<Value>(read: () => Value): Value | PortError {
  try {
    return read();
  } catch (error) {
    if (error instanceof PortError) return error;
    throw error;
  }
}

/** Returns undefined if the read is denied: an attached cluster may give run-runbook no access to Nomad. */
export function unlessDenied<Value>(read: () => Value): Value | undefined {
  const value = orError(read);
  if (!(value instanceof PortError)) return value;
  if (value.kind === "denied") return undefined;
  throw value;
}
