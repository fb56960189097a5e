import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { App } from "aws-cdk-lib";
import cdk from "../../cdk.json" with { type: "json" };
import { vpcRangeOf } from "../../core/contracts/config/cidr.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { buildApp } from "../../infra/build-app.ts";
import { UserError } from "../../views/errors.ts";
import { readFindings, readStacks, type Stack } from "../deploy/assembly.ts";
import type { Deployed, Revision } from "./plan.ts";

/**
 * Synthesizes two configurations for a plan, in this process and without the functions' code, which is the same in both.
 * CloudFormation's linter would take most of the time, so it is left to the deployment.
 * @throws {UserError} if the new configuration can't be synthesized.
 */
export function synthesizeBoth(before: Config, after: Config): [Deployed, Revision] {
  const wanted = synthesize(after, "cdk-nag");
  let old: Deployed;
  try {
    old = { ...synthesize(withAlignedCidr(before), "none"), config: before, facts: {} };
  } catch (error) {
    old = {
      config: before,
      stacks: [],
      facts: {},
      unsynthesized: oneLine((error as Error).message, 300),
    };
  }
  return [old, wanted];
}

const CONTEXT = {
  ...cdk.context,
  "aws:cdk:disable-creation-stack-traces": true,
  "aws:cdk:disable-logicalId-metadata": true,
  "@aws-cdk/core:enableAdditionalMetadataCollection": false,
  // The findings are read from the assembly.
  "@aws-cdk/core:failSynthOnValidationErrors": false,
};

function synthesize(config: Config, checks: "none" | "cdk-nag"): Revision & { stacks: Stack[] } {
  const folder = mkdtempSync(join(tmpdir(), "drover-plan-"));
  try {
    const [outdir, code] = [join(folder, "cdk.out"), join(folder, "code")];
    mkdirSync(code);
    const app = new App({
      context: CONTEXT,
      outdir,
      treeMetadata: false,
      stackTraces: false,
      builtinCloudFormationValidation: false,
    });
    buildApp(app, config, { code: () => code });
    app.synth();
    const errors = checks === "none" ? [] : readFindings(outdir, "error", "fatal");
    if (errors.length > 0)
      throw new UserError(`${config.name} can't be synthesized:\n  ${errors.join("\n  ")}`);
    return {
      config,
      stacks: readStacks(outdir, config),
      warnings: readFindings(outdir, "warning"),
    };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/**
 * Releases up to 0.4.0 accepted a CIDR that does not start on a boundary of its prefix, and gave the VPC the next
 * aligned range. This puts that range into the old configuration.
 */
function withAlignedCidr(config: Config): Config {
  const { cluster } = config;
  if (!cluster?.network) return config;
  const network = { ...cluster.network, cidr: vpcRangeOf(cluster.network.cidr) };
  return { ...config, cluster: { ...cluster, network } };
}
