import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import { LOCAL_STACK } from "../../core/contracts/local-stack.ts";
import { type Finding, unsure } from "../doctor/finding.ts";
import { isNomadModel } from "../verify/command.ts";

/** What the local stack lacks, by the drill that needs it. */
const MISSING: Readonly<Record<string, string>> = {
  server: "servers that Drover replaces",
  database: "kept volumes",
  alarm: "alarms",
};

/** A finding for each of the drills that can't run against `drover local`. */
export function localRefusals(names: readonly string[], variables: NodeJS.ProcessEnv): Finding[] {
  return names.flatMap((about) => {
    if (MISSING[about]) {
      const text = `it needs a deployed cluster, since drover local has no ${MISSING[about]}`;
      return { about, ...unsure(text, "drover drill scale-in power-loss") };
    }
    if (isNomadModel(variables)) return [];
    const text = "NOMAD_ADDR is not the model's, and drover local can't replace a real client";
    const fix = "start drover local without --real nomad, and set all variables that it prints";
    return { about, ...unsure(text, fix) };
  });
}

export function isBrokenSample({ namespace, jobId }: JobRef): boolean {
  return (
    namespace === "default" && Object.values<string>(LOCAL_STACK.brokenSamples).includes(jobId)
  );
}
