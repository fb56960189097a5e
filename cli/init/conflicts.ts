import { SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { isNamed } from "../../core/clients/aws/sdk.ts";
import { fetchText } from "../../core/clients/aws/secrets-manager.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import { findToken } from "../../core/clients/stored-token.ts";
import { sharesGroup } from "../../core/contracts/config/group-names.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { explain, isPortError, UserError } from "../../views/errors.ts";
import { ask } from "../../views/sources/answer.ts";
import { openClient } from "../../views/sources/aws.ts";
import { askServer } from "../../views/sources/servers.ts";
import { printError } from "../output.ts";
import { readDeployedConfig } from "../plan/deployed.ts";
import type { Found } from "./file.ts";

interface Given {
  /** The token of `--token-file`. */
  readonly token: string | undefined;
  /** With `--secret`, the user has chosen the secret, so a conflict is only a warning. */
  readonly isSecretChosen: boolean;
}

/**
 * Checks that a new file would neither take over another cluster's deployment or secret, nor leave Drover with a token that Nomad
 * refuses. What can't be read is a warning.
 * @returns whether the secret exists.
 * @throws {UserError} for a conflict. No message quotes a token.
 */
export async function checkConflicts(
  config: Config,
  { token, isSecretChosen }: Given,
  variables: Variables,
): Promise<Found<boolean>> {
  const object = isSecretChosen ? warn : refuse;
  const takeover = await findTakeover(config);
  if (takeover) object(takeover);
  const { tokenSecret: secret, address } = config.nomad;
  const text = secret && (await readSecret(secret));
  const exists = text !== undefined;
  const used = exists ? findToken(text) : token;
  if (exists && (!used || (token && used !== token))) {
    const content = used ? "another token than --token-file" : "no token that Drover can read";
    object(
      `the secret ${secret} holds ${content}, and drover init overwrites no secret. For another cluster, choose another --name. For this cluster, store the token with aws secretsmanager put-secret-value`,
    );
  }
  const notes: string[] = [];
  const failure =
    used && (await tryToken({ ...variables, NOMAD_ADDR: address, NOMAD_TOKEN: used }));
  if (failure === "refused")
    (exists ? object : refuse)(
      `Nomad at ${address} refuses the token in ${exists ? `the secret ${secret}` : "--token-file"}. Use the Secret ID, not the Accessor ID, of a token with Drover's policy: "drover docs deploy tokens"`,
    );
  if (failure === "no answer")
    notes.push(
      `Drover's token was not tried, since ${address} did not answer from here. Run drover doctor after the deployment.`,
    );
  return { value: exists, notes };
}

function warn(text: string): void {
  printError(`warning: ${text}`);
}

function refuse(text: string): void {
  throw new UserError(`${text}. Nothing was written.`);
}

async function findTakeover(config: Config): Promise<string | undefined> {
  const { name } = config;
  const deployed = await ask(() => readDeployedConfig(name, {}));
  if (deployed.kind === "failed")
    warn(`can't check whether ${name} is deployed for another cluster: ${explain(deployed.error)}`);
  if (deployed.kind !== "said" || !deployed.value || sharesGroup(deployed.value, config))
    return undefined;
  const groups = listed(deployed.value.groups.map((group) => group.name));
  return `${name} is already deployed for ${groups}, and this file would replace that deployment. For another cluster, choose another --name. For the same cluster, add the groups to its file`;
}

/** @returns undefined if the secret does not exist, or can't be read. */
async function readSecret(name: string): Promise<string | undefined> {
  const answer = await ask(() => fetchText(openClient(SecretsManagerClient), name));
  if (answer.kind === "failed" && !isNamed(answer.error.cause, "ResourceNotFoundException"))
    warn(`can't check whether ${name} holds another cluster's token: ${explain(answer.error)}`);
  return answer.kind === "said" ? answer.value : undefined;
}

/** @returns undefined if the token may list the nodes. */
async function tryToken(variables: Variables): Promise<"refused" | "no answer" | undefined> {
  const answer = await askServer("nomad", variables, (http) =>
    http.send({ method: "GET", path: "/v1/nodes", query: { per_page: "1" } }),
  );
  if (answer.kind !== "failed") return undefined;
  const { error } = answer;
  return isPortError(error) && error.kind === "denied" ? "refused" : "no answer";
}
