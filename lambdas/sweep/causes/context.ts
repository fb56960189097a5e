import type { SweepMemory } from "../../../core/contracts/stored/sweep-item.ts";
import type { Faults } from "../faults.ts";
import type { SweepPorts } from "../ports.ts";
import type { Survey } from "../survey.ts";
import type { TryCall } from "../sweeper.ts";

/** What the checks for causes share in one sweep. */
export interface Check {
  readonly survey: Survey;
  /** What the previous sweep has stored. */
  readonly before: SweepMemory;
  readonly faults: Faults;
  readonly ports: SweepPorts;
  readonly tryCall: TryCall;
}
