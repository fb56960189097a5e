import type { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import {
  CreateSecretCommand,
  ResourceExistsException,
  SecretsManagerClient,
} from "@aws-sdk/client-secrets-manager";
import { putTerminateHook } from "../../core/clients/aws/auto-scaling.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import { putHookCommand, terminateHookOf } from "../../core/contracts/config/hooks.ts";
import { quoted } from "../../core/contracts/util/text.ts";
import { formatDuration } from "../../views/format.ts";
import { openClient } from "../../views/sources/aws.ts";
import { ask } from "../input.ts";
import { print } from "../output.ts";

/** A resource that Drover needs and the account lacks. */
interface MissingResource {
  readonly what: string;
  /** The AWS CLI command that creates the resource. */
  readonly command: string;
  /** @returns what has happened, for the output. */
  create(): Promise<string>;
}

export function missingHook(client: AutoScalingClient, group: Group): MissingResource {
  const hook = terminateHookOf(group);
  return {
    what: `the terminate hook ${hook.name} on ${group.name}: until Drover is deployed, it delays each termination by ${formatDuration(hook.heartbeatSeconds)}`,
    command: putHookCommand(group.name, hook.name, hook.heartbeatSeconds),
    create: () =>
      putTerminateHook(client, group.name, hook).then(() => `created the hook on ${group.name}`),
  };
}

export function missingSecret(name: string, token: string, file = ""): MissingResource {
  return {
    what: `the secret ${name} with the token in ${file}`,
    command: `aws secretsmanager create-secret --name ${quoted(name)} --secret-string ${quoted(`file://${file}`)}`,
    create: () =>
      openClient(SecretsManagerClient)
        .send(new CreateSecretCommand({ Name: name, SecretString: token }))
        .then(() => `created the secret ${name}`)
        .catch((error: unknown) => {
          if (!(error instanceof ResourceExistsException)) throw error;
          return `the secret ${name} exists already, and was not changed: check that it holds this token`;
        }),
  };
}

/** Lists what is missing, and creates it if the user agrees; otherwise prints the commands for it. */
export async function createMissing(
  missing: readonly MissingResource[],
  yes = false,
): Promise<void> {
  if (missing.length === 0) return;
  print("\nDrover also needs:");
  for (const { what } of missing) print(`  ${what}`);
  if (!yes && !(await confirm("Create this now?"))) {
    print("\nNothing was created. To create it yourself, run:");
    for (const { command } of missing) print(`  ${command}`);
    return;
  }
  for (const { create } of missing) print(await create());
}

/** Asks a question whose answer is no if there is no terminal. */
export async function confirm(question: string): Promise<boolean> {
  if (!process.stdin.isTTY) return false;
  return /^y(es)?$/i.test(await ask(`${question} (yes or no)`, "--yes"));
}
