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

/** Code for Node's `--import`, which does the same for the assemblies that `drover` keeps to itself. */
export const ADAPT_TEMPORARY_ASSEMBLIES = `const assembly = process.env.CDK_OUTDIR;
  if (assembly?.endsWith(".out") && process.argv[1].endsWith("app.mjs"))
    process.once("beforeExit", async () => (await import(${JSON.stringify(import.meta.url)})).adaptAssembly(assembly));`;
