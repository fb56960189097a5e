import { LeaseLost, WorkPass, type WorkRecord } from "./engine.ts";

/** A pass that also writes its record between two actions, because they can't be repeated or undone. */
export abstract class CheckpointedPass<Stored extends WorkRecord> extends WorkPass<Stored> {
  /** As `Records.put`. */
  protected abstract put(record: Stored): Promise<Stored | undefined>;

  /** Writes the record at once. @throws {LeaseLost} when somebody else has written it meanwhile. */
  async save(change: Partial<Stored>): Promise<void> {
    const stored = await this.put({ ...this.record, ...change });
    if (!stored) throw new LeaseLost("another pass has written the record");
    this.record = stored;
  }

  /** Writes an action into the journal. */
  did(text: string): void {
    this.note("did", text);
  }
}
