import { mkdtempSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import * as z from "zod";
import { readJson, type Stack, VALIDATION_REPORT } from "./assembly.ts";

// Variants of a cloud assembly for the toolkit, in a temporary `folder`. The assembly may be the user's, and is not changed.

/**
 * The assembly without the findings that have passed validation. The toolkit would repeat them for each stack, with advice
 * on how to acknowledge them in the app's code. `drover deploy` has printed the warnings itself.
 */
export function withoutAdvice(assembly: string, folder: string): string {
  const { data } = Report.safeParse(readJson(assembly, VALIDATION_REPORT));
  if (!data) return assembly;
  const pluginReports = data.pluginReports.map((report) =>
    report.conclusion === "success" ? { ...report, violations: [] } : report,
  );
  return overlay(assembly, { [VALIDATION_REPORT]: { ...data, pluginReports } }, folder);
}

const Report = z.looseObject({ pluginReports: z.array(z.looseObject({ conclusion: z.string() })) });

/** The same stack without resources. An import can't create a stack that has tags or a service role. */
export function withoutResources(stack: Stack, folder: string): Stack {
  const manifest = Object(readJson(stack.assembly, "manifest.json"));
  const templateFile = "empty.template.json";
  Object.assign(manifest.artifacts[stack.id].properties, {
    templateFile,
    stackTemplateAssetObjectUrl: undefined,
  });
  const Resources = { Empty: { Type: "AWS::CloudFormation::WaitConditionHandle" } };
  const files = { "manifest.json": manifest, [templateFile]: { Resources } };
  return { ...stack, assembly: overlay(stack.assembly, files, folder) };
}

/** @returns a folder with these JSON files, and links to the assembly's other files. */
function overlay(
  assembly: string,
  files: Readonly<Record<string, object>>,
  folder: string,
): string {
  const target = mkdtempSync(join(folder, "assembly-"));
  for (const name of readdirSync(assembly)) {
    if (!(name in files)) symlinkSync(resolve(assembly, name), join(target, name));
  }
  for (const [name, content] of Object.entries(files))
    writeFileSync(join(target, name), JSON.stringify(content));
  return target;
}
