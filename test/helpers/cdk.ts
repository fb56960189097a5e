import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { App } from "aws-cdk-lib";

const NO_METADATA = {
  "aws:cdk:disable-creation-stack-traces": true,
  "aws:cdk:disable-logicalId-metadata": true,
  "@aws-cdk/core:enableAdditionalMetadataCollection": false,
};

/** An app that writes to a fresh folder, and leaves out what only the CDK's own tools read. */
export function lightApp(context = {}) {
  const outdir = mkdtempSync(join(tmpdir(), "drover-cdk-"));
  return new App({
    context: { ...context, ...NO_METADATA },
    outdir,
    treeMetadata: false,
    stackTraces: false,
  });
}

let standIn: string | undefined;

/** A folder that stands for the code of any function: what is deployed around the code does not depend on it. */
export function standInCode() {
  if (standIn) return standIn;
  standIn = mkdtempSync(join(tmpdir(), "drover-code-"));
  writeFileSync(join(standIn, "index.mjs"), "export const handler = async () => ({});\n");
  return standIn;
}
