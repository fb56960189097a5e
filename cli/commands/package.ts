import { join, relative, resolve } from "node:path";
import { Command } from "commander";
import { missingSettings } from "../../infra/missing-settings.ts";
import { readConfigFile } from "../../lambdas/contracts/config/file.ts";
import { addressWarnings } from "../../lambdas/contracts/config/mistakes.ts";
import { print, UserError } from "../output.ts";

/** `drover package`: writes the stack as files, for Terraform and others that do not use the CDK. */
export function packageCommand(): Command {
  return new Command("package")
    .description("write the CloudFormation template and the functions' code, for Terraform")
    .argument("<config>", "Drover's configuration")
    .option("--out <folder>", "where to write them", "drover-package")
    .addHelpText(
      "after",
      `
Run it again after each change of the configuration, and after an upgrade. infra/terraform deploys the folder;
docs/deploy.md#with-terraform explains it.`,
    )
    .action(writeFiles);
}

async function writeFiles(path: string, { out }: { readonly out: string }): Promise<void> {
  const config = readConfigFile(path);
  if (config.cluster || config.platform) {
    throw new UserError(
      "a package holds the automation stack only, and the sections cluster and platform need more stacks: " +
        `run npx cdk deploy --all -c config=${path}`,
    );
  }
  print(`packaging ${path}`);
  for (const text of [...missingSettings(config).values(), ...addressWarnings(config)])
    print(`warning: ${text}`);
  // The CDK takes a second to load, which no other command should wait for.
  const { writePackage } = await import("../../infra/package.ts");
  const sizes = await writePackage(config, out);
  for (const [name, bytes] of sizes) print(`  ${join(out, name)}  ${Math.ceil(bytes / 1024)} KB`);
  // Terraform resolves paths in the folder of -chdir, and notices when the path of a file has changed.
  const example = resolve(import.meta.dirname, "../../infra/terraform");
  const terraform = `terraform -chdir=${relative("", example) || "."}`;
  print(`
Next:
  ${terraform} init
  AWS_REGION=${config.region} ${terraform} apply -var package=${relative(example, resolve(out))}`);
}
