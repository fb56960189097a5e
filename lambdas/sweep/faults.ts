import type { FindingDetail } from "../../core/contracts/events/outcomes.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { ReportedFault } from "../../core/contracts/stored/sweep-item.ts";
import type { SweepPorts } from "./ports.ts";
import type { TryCall } from "./sweeper.ts";

/** A fault that holds now. Its finding is named like its alarm. */
type Fault = Omit<FindingDetail, "at"> & { readonly subject: string };

/** The metrics of the faults of kept volumes. */
export const VOLUME_METRICS = {
  "volume-filling": METRICS.volumeFilling,
  "volume-full": METRICS.volumeFull,
  "volume-unusable": METRICS.volumeUnusable,
  "volume-backup-too-old": METRICS.volumeBackupTooOld,
} as const;

/** The metric of each fault. A retired finding stays for one more release, so that its stored faults end. */
const METRIC_OF = {
  ...VOLUME_METRICS,
  "raft-voter-without-instance": METRICS.voterWithoutInstance,
  "group-short": METRICS.groupShort,
  "group-unmanaged": METRICS.groupUnmanaged,
  "node-left-pool": METRICS.nodeLeftPool,
  "node-mismatch": METRICS.nodeMismatch,
  "launches-failing": METRICS.launchesFailing,
  "setup-failing": METRICS.setupFailing,
  "image-too-old": METRICS.imageTooOld,
  "software-too-old": METRICS.softwareTooOld,
} as const;

/** Limits the sweep's item. Further faults are reported as these end. */
const MAX_REMEMBERED = 100;

/**
 * The lasting faults that one sweep finds. An alarm that is already on can't announce a second subject, so the start and the
 * end of each fault are reported as findings.
 */
export class Faults {
  readonly #reported: ReadonlyMap<string, ReportedFault>;
  readonly #found = new Map<string, Fault>();

  constructor(reported: readonly ReportedFault[] = []) {
    this.#reported = new Map(reported.map((each) => [keyOf(each), each]));
  }

  add(fault: Fault & { readonly finding: keyof typeof METRIC_OF }): void {
    this.#found.set(keyOf(fault), fault);
  }

  isReported(finding: Fault["finding"], subject: string): boolean {
    return this.#reported.has(keyOf({ finding, subject }));
  }

  /**
   * Reports the faults that have begun or ended. The next sweep repeats a report that fails.
   * @param isBlind a source could not be read, so no fault is known to have ended, and their alarms stay on.
   * @returns the state for the next sweep.
   */
  async report(
    isBlind: boolean,
    { outcomes, metrics, log, clock }: SweepPorts,
    tryCall: TryCall,
  ): Promise<ReportedFault[]> {
    const at = clock.now();
    const after = new Map(this.#reported);
    const send = (fault: Fault): Promise<boolean | undefined> =>
      tryCall("Drover's bus", () => outcomes.report({ ...fault, at }).then(() => true));
    const begun = [...this.#found].filter(([key]) => !after.has(key));
    const unseen = [...after].filter(([key]) => !this.#found.has(key));
    await Promise.all([
      ...begun.slice(0, MAX_REMEMBERED - after.size).map(async ([key, fault]) => {
        const { finding, subject, why } = fault;
        log.warn(why);
        if (await send(fault)) after.set(key, { finding, subject });
      }),
      ...unseen.map(async ([key, { finding, subject }]) => {
        // After a rollback: only the release that has reported this fault can see its end.
        if (!isKnown(finding)) return;
        const why = `${finding} no longer applies to ${subject}`;
        if (isBlind) metrics.count(METRIC_OF[finding]);
        else if (await send({ finding: "resolved", subject, why })) after.delete(key);
      }),
    ]);
    return [...after.values()];
  }
}

function isKnown(finding: string): finding is keyof typeof METRIC_OF {
  return Object.hasOwn(METRIC_OF, finding);
}

function keyOf({ finding, subject }: ReportedFault): string {
  return `${finding} ${subject}`;
}
