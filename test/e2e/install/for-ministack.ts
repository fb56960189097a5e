import { globSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { leaveOutUnknownTypes } from "../machinery/deploy.ts";

/** Takes out of a cloud assembly what MiniStack lacks. @returns the types that were left out. */
export async function adaptAssembly(assembly: string) {
  const types = await leaveOutUnknownTypes(assembly);
  // It does not know Amazon Linux for Graviton.
  for (const file of globSync(join(assembly, "*.template.json"))) {
    const template = readFileSync(file, "utf8");
    writeFileSync(file, template.replaceAll("kernel-default-arm64", "kernel-default-x86_64"));
  }
  // It boots no machine, so a stack would not notice a server that fails.
  if (process.env.TEST_SERVERS_FAIL) {
    const file = join(assembly, "Servers.template.json");
    const template = JSON.parse(readFileSync(file, "utf8"));
    template.Resources.NeverStable = { Type: "AWS::EC2::FlowLog" };
    writeFileSync(file, JSON.stringify(template));
  }
  return types;
}

const ADAPT_ARGUMENT = `import(${JSON.stringify(import.meta.url)}).then((module) => module.adaptAssembly(process.argv[1]))`;

/**
 * Code for Node's `--import`, which does the same for the assemblies that `drover` keeps to itself. A plan synthesizes in the
 * command's own process, so the templates are adapted synchronously, as soon as the CDK has written the manifest.
 */
export const ADAPT_TEMPORARY_ASSEMBLIES = `import fs from "node:fs";
  import { execFileSync } from "node:child_process";
  const { writeFileSync } = fs;
  fs.writeFileSync = (file, ...rest) => {
    writeFileSync(file, ...rest);
    const [, assembly] = /^(.+[.]out).manifest[.]json$/.exec(file) ?? [];
    if (assembly) execFileSync(process.execPath, ["--eval", ${JSON.stringify(ADAPT_ARGUMENT)}, assembly]);
  };`;
