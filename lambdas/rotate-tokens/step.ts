import type { Mode } from "../../core/cluster/ports/index.ts";
import type { PublishedRotation, Rotation } from "../../core/contracts/config/rotation.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { RotationLine } from "../../core/contracts/stored/rotation-item.ts";
import { CheckpointedPass } from "../../core/engine/checkpoint.ts";
import { type Again, again, type Result } from "../../core/engine/engine.ts";
import type {
  Attempt,
  Kind,
  RotationPorts,
  RotationRecord,
  SecretVersions,
  Value,
  Versions,
} from "./ports.ts";

/** A pass over a rotation whose credential is in a secret. */
export type Publishing = Rotating<PublishedRotation>;

/** How an attempt ends. */
export type RotationOutcome = NonNullable<RotationRecord["last"]>["outcome"];

export type RotationResult = Result<RotationOutcome>;

/** A step of a rotation. It checks whether its result exists before it acts. */
export interface RotationStep {
  readonly name: string;
  run(pass: Publishing, kind: Kind): Promise<RotationResult>;
}

/** One pass over one rotation, under its record's lease. */
export class Rotating<Of extends Rotation = Rotation> extends CheckpointedPass<RotationRecord> {
  readonly rotation: Of;
  readonly ports: RotationPorts;
  readonly mode: Mode;

  constructor(rotation: Of, record: RotationRecord, ports: RotationPorts, mode: Mode) {
    super(record, ports.clock);
    this.rotation = rotation;
    this.ports = { ...ports, secrets: withPassCache(ports.secrets) };
    this.mode = mode;
  }

  /** The attempt in progress. @throws when there is none. */
  get attempt(): Attempt {
    const { attempt } = this.record;
    if (!attempt) throw new Error(`${this.rotation.name}: no attempt is under way`);
    return attempt;
  }

  /** The lines for the journal. */
  get journal(): readonly RotationLine[] {
    return this.lines.map((line) => ({
      ...line,
      rotation: this.rotation.name,
      ...(line.outcome && { attempt: this.attempt.id }),
    }));
  }

  /** The accessor of the credential that this attempt revokes: the old credential, or in a rollback the new. */
  get retired(): string | undefined {
    const { takenBack, minted, before } = this.attempt;
    return (takenBack ? minted : before)?.accessor || undefined;
  }

  /** What the journal calls the credential that consumers have to use, and the credential that is revoked. */
  get names(): { readonly target: string; readonly retired: string } {
    return this.attempt.takenBack
      ? { target: "the restored credential", retired: "the new credential" }
      : { target: "the new credential", retired: "the old credential" };
  }

  /** Whether the attempt may still roll back after a failure. Otherwise the step has to wait. */
  get mayRollBack(): boolean {
    const { takenBack, rolledForward } = this.attempt;
    return !takenBack && !rolledForward;
  }

  would(text: string): void {
    this.note("would", `would have ${text}`);
  }

  /** Whether `seconds` have passed since `since`; false if `since` is undefined. */
  hasElapsed(since: Date | undefined, seconds: number): boolean {
    return since !== undefined && this.now.getTime() >= since.getTime() + seconds * 1_000;
  }

  protected put(record: RotationRecord): Promise<RotationRecord | undefined> {
    return this.ports.rotations.put(record);
  }

  async saveAttempt(change: Partial<Attempt>): Promise<void> {
    await this.save({ attempt: { ...this.attempt, ...change } });
  }

  /** Decides that the attempt has failed. The step `restore` then chooses another target. */
  async rollBack(why: string, progress: Partial<Attempt> = {}): Promise<Again> {
    this.saw(`rolls back: ${why}`);
    this.ports.metrics.count(METRICS.rotationTakenBack);
    await this.saveAttempt({ ...progress, takenBack: { at: this.now, why } });
    return again(0, why);
  }

  /** Waits for a server for up to `verifySeconds`, and then rolls back if a rollback is still possible. */
  async waitOrRollBack(this: Publishing, why: string): Promise<Again> {
    const isLate = this.hasElapsed(this.waitingSince, this.rotation.verifySeconds);
    return isLate && this.mayRollBack ? this.rollBack(why) : again(5, why);
  }
}

/**
 * Caches the reads of secrets for one pass. A version's value never changes, so it stays cached. The staging labels change with
 * this pass's own writes, so they are dropped before each write: even a write whose response is lost may have succeeded.
 */
export function withPassCache(secrets: SecretVersions): SecretVersions {
  const versions = new Map<string, Versions>();
  const values = new Map<string, Value>();
  const invalidatingCache =
    <Args extends readonly string[]>(write: (secret: string, ...args: Args) => Promise<void>) =>
    (secret: string, ...args: Args) => {
      versions.delete(secret);
      return write(secret, ...args);
    };

  return {
    async versions(secret) {
      const found = versions.get(secret) ?? (await secrets.versions(secret));
      versions.set(secret, found);
      return found;
    },
    async value(secret, version) {
      const value = values.get(version) ?? (await secrets.value(secret, version));
      if (value) values.set(version, value);
      return value;
    },
    putNothing: invalidatingCache((secret) => secrets.putNothing(secret)),
    promote: invalidatingCache((secret, version: string) => secrets.promote(secret, version)),
    dropPending: invalidatingCache((secret, version: string) =>
      secrets.dropPending(secret, version),
    ),
    async putPending(secret, version, value) {
      versions.delete(secret);
      await secrets.putPending(secret, version, value);
      values.set(version, value);
    },
  };
}
