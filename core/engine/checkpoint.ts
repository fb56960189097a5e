import { LeaseLost, WorkPass, type WorkRecord } from "./engine.ts";

/** A pass that also stores its record between two actions, for actions that can't be repeated or undone. */
export abstract class CheckpointedPass<Stored extends WorkRecord> extends WorkPass<Stored> {
  /** As `Records.put`. */
  protected abstract put(record: Stored): Promise<Stored | undefined>;

  /** Stores the record immediately. @throws {LeaseLost} if another writer has changed the record meanwhile. */
  async save(change: Partial<Stored>): Promise<void> {
    const stored = await this.put({ ...this.record, ...change });
    if (!stored) throw new LeaseLost("another invocation has changed the record");
    this.record = stored;
  }

  /** Writes an action into the journal. */
  did(text: string): void {
    this.note("did", text);
  }
}
