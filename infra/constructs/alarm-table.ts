import type { Config } from "../../core/contracts/config/index.ts";
import type { FunctionName } from "../../core/contracts/functions.ts";
import { CREDENTIAL_ALARMS } from "./alarm-table/credentials.ts";
import type { AlarmEntry } from "./alarm-table/entry.ts";
import { FUNCTION_ALARMS } from "./alarm-table/functions.ts";
import { JOB_ALARMS } from "./alarm-table/jobs.ts";
import { NODE_ALARMS } from "./alarm-table/nodes.ts";
import { PATCHING_ALARMS } from "./alarm-table/patching.ts";
import { SERVER_ALARMS } from "./alarm-table/servers.ts";

/** Every alarm of a function, named like its heading in docs/alarms.md. */
export const ALARMS = {
  ...FUNCTION_ALARMS,
  ...NODE_ALARMS,
  ...SERVER_ALARMS,
  ...CREDENTIAL_ALARMS,
  ...JOB_ALARMS,
  ...PATCHING_ALARMS,
} as const;
export type AlarmName = keyof typeof ALARMS;
export const ALARM_NAMES = Object.keys(ALARMS) as readonly AlarmName[];

/** The names of a function's alarms. */
export function alarmsOf(name: FunctionName, config?: Config): readonly AlarmName[] {
  return ALARM_NAMES.filter((alarm) => {
    const { of, isNeeded }: AlarmEntry = ALARMS[alarm];
    return of.includes(name) && (!isNeeded || (config && isNeeded(config, name)));
  });
}
