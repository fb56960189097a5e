import { readdirSync, readFileSync } from "node:fs";
import { Command } from "commander";
import { serviceControlStatements } from "../../infra/permissions/service-control-policy.ts";
import { UserError } from "../../views/errors.ts";
import { configOption, type DeploymentOptions, findConfigured } from "../deployment.ts";
import { print } from "../output.ts";

const FOLDER = new URL("../../infra/policies/", import.meta.url);
/**
 * The policies for people and pipelines, which are printed only if named exactly. If they were part of a list that is
 * piped into Drover's own policy, they would make Drover an administrator.
 */
const LOGIN_POLICY = /-(administrator|reader|team|pipeline)$/;

/** `drover policies`: the policies that Drover needs in Vault, Consul and Nomad. */
export function policiesCommand(): Command {
  return new Command("policies")
    .description("print the policies that Drover needs in Vault, Consul and Nomad")
    .argument(
      "[name]",
      "vault, consul or nomad, or a single policy such as vault-rotate; aws for the service control policy",
    )
    .addOption(configOption())
    .addHelpText(
      "after",
      `
Comments at the top of each policy say what it is for and which names you have to change.

Examples:
  drover policies
  drover policies aws --config cluster.yaml > scp.json
  drover policies vault-rotate > rotate.hcl && vault policy write drover-rotate rotate.hcl
  drover policies consul-rotate | consul acl policy create -name drover-rotate -rules -
  drover policies nomad-rotate | nomad acl policy apply drover-rotate -`,
    )
    .action(printPolicies);
}

async function printPolicies(
  wanted: string | undefined,
  options: DeploymentOptions,
): Promise<void> {
  if (wanted === "aws") return printServiceControlPolicy(options);
  const names = readdirSync(FOLDER)
    .filter((file) => file.endsWith(".hcl"))
    .map((file) => file.replace(/\.hcl$/, ""))
    .sort();
  const chosen = names.filter(
    (name) =>
      name === wanted || (!LOGIN_POLICY.test(name) && (!wanted || name.startsWith(`${wanted}-`))),
  );
  if (chosen.length === 0) {
    throw new UserError(`there is no policy ${wanted}; choose one of: ${names.join(", ")}`);
  }
  const texts = chosen.map((name) => {
    const text = readFileSync(new URL(`${name}.hcl`, FOLDER), "utf8").trimEnd();
    return chosen.length === 1 ? text : `# --- ${name} ---\n\n${text}`;
  });
  print(texts.join("\n\n"));
}

async function printServiceControlPolicy(options: DeploymentOptions): Promise<void> {
  const { config, file } = await findConfigured(options, "read");
  const statements = serviceControlStatements(config);
  if (statements.length === 0) {
    throw new UserError(
      `with ${file} Drover stores no SSM parameters for machines or jobs, so it needs no service control policy`,
    );
  }
  // One statement per line, without indentation: AWS counts white space against the policy's size limit.
  const lines = statements.map((each) => JSON.stringify(each)).join(",\n");
  print(`{"Version":"2012-10-17","Statement":[\n${lines}\n]}`);
}
