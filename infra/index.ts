/** What `import … from "drover"` gives. docs/tasks/constructs.md describes it. */

import type * as z from "zod";
import type * as outcomes from "../core/contracts/events/outcomes.ts";
import type { COMMON_FIELDS, RUNBOOKS, RunbookName } from "../core/contracts/events/runbooks.ts";

export { type Config, ConfigError, type ConfigInput } from "../core/contracts/config/index.ts";
export type { FunctionName } from "../core/contracts/functions.ts";
export {
  DroverAutomation,
  type DroverAutomationProps,
  type DroverGroup,
} from "./constructs/automation.ts";
export { DroverCluster, type DroverClusterProps } from "./constructs/cluster.ts";
export { readConfigForApp as readConfigFile } from "./read-config.ts";
export type { RunbookName };

/** How the work on a node ended. */
export type OutcomeEvent = z.input<typeof outcomes.OutcomeEvent>;
/** A problem that does not belong to one node. */
export type FindingEvent = z.input<typeof outcomes.FindingEvent>;
/** How a rotation ended, or why somebody has to look at it. */
export type RotationEvent = z.input<typeof outcomes.RotationEvent>;
/** A run of a runbook has begun or ended. */
export type RunEvent = z.input<typeof outcomes.RunEvent>;
/** The `detail` of the event that starts a runbook. */
export type RunbookRequest<Name extends RunbookName> =
  (typeof RUNBOOKS)[Name]["fields"] extends infer Fields extends z.ZodRawShape
    ? z.input<z.ZodObject<Fields & typeof COMMON_FIELDS>>
    : never;
