import type { AutoScalingClient, AutoScalingGroup } from "@aws-sdk/client-auto-scaling";
import { describeHooks } from "../../core/clients/aws/auto-scaling.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { HOOKS } from "../../core/contracts/names.ts";
import { type Result, runCheck, wrong } from "../doctor/finding.ts";
import {
  checkAgents,
  checkProtection,
  checkSettings,
  checkTerminateHook,
} from "../doctor/surroundings.ts";
import { UPGRADE_NOMAD } from "../doctor/versions.ts";
import { print } from "../output.ts";

interface Findings {
  readonly described: readonly AutoScalingGroup[];
  readonly notes: readonly string[];
  readonly isTooOld: boolean;
}

/** Prints what Drover will do with a new file, and what is missing for the rest. The doctor's checks judge the groups. */
export async function printSummary(
  autoScaling: AutoScalingClient,
  config: Config,
  { described, notes, isTooOld }: Findings,
): Promise<void> {
  async function faults(check: (group: Group) => Promise<Result[]>): Promise<string[]> {
    const found = await Array.fromAsync(config.groups, (group) =>
      runCheck([group.name, () => check(group)]),
    );
    return found
      .flat()
      .filter(({ state }) => state !== "ok")
      .map((result) => describe(result.about, result));
  }
  const protections = described.flatMap((group) =>
    checkProtection(group).map((note) => describe(group.AutoScalingGroupName ?? "", note)),
  );
  const healing = ["set heal.enabled: true for each group", ...(isTooOld ? [UPGRADE_NOMAD] : [])];
  const missingFor = {
    "drain a node before Auto Scaling terminates it": await faults(async (group) => [
      checkTerminateHook(group, await describeHooks(autoScaling, group.name)),
    ]),
    "drain a node after a Spot interruption warning, or when EC2 stops its instance": [],
    "drain and replace a node for which EC2 has scheduled a retirement or maintenance, even with healing off":
      [],
    "restart a service with one replica when it drains that node, unless the job deploys with a canary":
      [],
    "keep the disks of an ended instance with local data in Recycle Bin for seven days": [],
    "remove the nodes of terminated instances from the cluster": [],
    "restart a dead agent": [...healing, ...(await faults(checkAgents))],
    "replace a node that stays unhealthy": [
      ...healing,
      ...(await faults(async (group) =>
        described
          .filter(({ AutoScalingGroupName }) => AutoScalingGroupName === group.name)
          .flatMap((found) => checkSettings(group, config, found)),
      )),
      ...protections,
    ],
    "replace a node on which tasks crash or fail their checks": [
      ...healing,
      "set heal.probeJob for each group: drover docs heal probe-a-node",
    ],
    "stop an instance refresh to a bad image": await faults(async (group) => {
      const hooks = await describeHooks(autoScaling, group.name);
      return hooks.some(({ name }) => name === HOOKS.launch)
        ? []
        : [wrong("only a launch hook can stop that", "drover docs join")];
    }),
    "tell somebody about a problem":
      "off" in config.alarms ? ["replace the section alarms with {emails: [ADDRESS]}"] : [],
  };
  if (notes.length > 0) print("\nBefore you deploy:");
  for (const note of notes) print(`  - ${note}`);
  print(
    "\nIn the mode observe, Drover only records what it would do. Once you set mode: act, it will",
  );
  for (const [action, missing] of Object.entries(missingFor)) {
    print(missing.length > 0 ? `  not yet ${action}:` : `  ${action}`);
    for (const line of missing.flatMap((each) => each.split("\n"))) print(`      ${line}`);
  }
}

function describe(about: string, { text, fix }: Result): string {
  return `${about}: ${text}${fix ? `\n  ${fix}` : ""}`;
}
