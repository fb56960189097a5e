import { mkdtempSync, readdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { readJson, type Stack } from "./assembly.ts";

// Variants of a cloud assembly for the toolkit, in a temporary `folder`. The assembly may be the user's, and is not changed.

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
