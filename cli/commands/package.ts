import { hash } from "node:crypto";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Command } from "commander";
import { quoted } from "../../core/contracts/util/text.ts";
import { configWarnings } from "../../infra/config-warnings.ts";
import { missingSettings } from "../../infra/missing-settings.ts";
import { UserError } from "../../views/errors.ts";
import { configOption, findDeployable, withConfig } from "../deployment.ts";
import { print } from "../output.ts";

const ROOT = resolve(import.meta.dirname, "../..");
const MODULE = join(ROOT, "infra/terraform");
const MODULE_FILES = ["main.tf", "outputs.tf", "variables.tf"];

interface Options {
  readonly config?: string;
  readonly out: string;
}

/** `drover package`: writes the stack as files, for Terraform and others that do not use the CDK. */
export function packageCommand(): Command {
  return new Command("package")
    .description("write the CloudFormation template and the functions' code, for Terraform")
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .option("--out <folder>", "where to write them", "drover-package")
    .addHelpText(
      "after",
      `
Run it again after each change of the configuration, and after an upgrade. The module in the subfolder terraform
deploys the files; "drover docs constructs with-terraform" explains it.`,
    )
    .action(writeFiles);
}

async function writeFiles(path: string | undefined, options: Options): Promise<void> {
  const { config, file } = await findDeployable({ config: path ?? options.config }, "read");
  const { out } = options;
  if (config.cluster || config.platform) {
    throw new UserError(
      "a package holds the automation stack only, and the sections cluster and platform need more stacks: " +
        `run ${withConfig("drover deploy", file)}`,
    );
  }
  print(`packaging ${file}`);
  for (const text of [...missingSettings(config).values(), ...configWarnings(config)])
    print(`warning: ${text}`);
  // Loaded lazily, since the CDK takes a second to load.
  const { writePackage } = await import("../../infra/package.ts");
  const sizes = writePackage(config, out);
  for (const [name, bytes] of sizes) print(`  ${join(out, name)}  ${Math.ceil(bytes / 1024)} KB`);
  const module = join(out, "terraform");
  copyModule(module);
  // The suggested `-var package=../` is relative to the folder of -chdir. It is not absolute, since Terraform would
  // report a change whenever the files' absolute path differs from that of the last apply.
  const terraform = `terraform -chdir=${quoted(module)}`;
  print(`
Terraform keeps its state in ${module}, unless you add a file with a backend there. Don't delete that folder.

Next:
  ${terraform} init
  AWS_REGION=${config.region} ${terraform} apply -var package=../`);
}

/** Copies the Terraform module. It never overwrites the user's own files, the state, or a module file that the user has edited. */
function copyModule(folder: string): void {
  mkdirSync(folder, { recursive: true });
  for (const name of MODULE_FILES) {
    const path = join(folder, name);
    const text = withChecksum(readFileSync(join(MODULE, name), "utf8"));
    if (existsSync(path) && isEdited(readFileSync(path, "utf8"))) {
      writeFileSync(`${path}.new`, text);
      print(`warning: ${path} was edited, so it was not overwritten. Compare it with ${path}.new.`);
    } else {
      writeFileSync(path, text);
      print(`  ${path}`);
    }
  }
  // Users who have run Terraform inside a checkout of Drover have their state there.
  for (const earlier of [MODULE, join(ROOT, "examples/terraform")]) {
    const state = join(earlier, "terraform.tfstate");
    if (existsSync(state) && !existsSync(join(folder, "terraform.tfstate")))
      print(`warning: if ${state} is this deployment's state, move it to ${folder} first`);
  }
}

function withChecksum(text: string): string {
  const body = text.replaceAll("\r\n", "\n");
  return `# drover package updates this file unless you edit it. Checksum: ${hash("sha256", body).slice(0, 12)}\n${body}`;
}

function isEdited(text: string): boolean {
  const saved = text.replaceAll("\r\n", "\n");
  return saved !== withChecksum(saved.slice(saved.indexOf("\n") + 1));
}
