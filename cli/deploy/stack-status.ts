import {
  CloudFormationClient,
  DescribeStacksCommand,
  type Stack,
  UpdateTerminationProtectionCommand,
} from "@aws-sdk/client-cloudformation";
import { openClient } from "../../views/sources/aws.ts";

/** @returns undefined if there is no such stack. */
export async function describeStack(
  StackName: string,
  client = openClient(CloudFormationClient),
): Promise<Stack | undefined> {
  try {
    return (await client.send(new DescribeStacksCommand({ StackName }))).Stacks?.[0];
  } catch (error) {
    if (error instanceof Error && error.message.includes("does not exist")) return undefined;
    throw error;
  }
}

/**
 * Turns termination protection off, so that the stack can be deleted: by `drover destroy`, or by the CDK's toolkit,
 * which deletes a failed stack before it creates it again.
 */
export async function liftProtection(
  StackName: string,
  client = openClient(CloudFormationClient),
): Promise<void> {
  if (!(await describeStack(StackName, client))?.EnableTerminationProtection) return;
  const lifted = { StackName, EnableTerminationProtection: false };
  await client.send(new UpdateTerminationProtectionCommand(lifted));
}

export const DENIED = "denied";

/** @returns `DENIED` if the credentials may not describe the stack, and undefined if there is no such stack. */
export function readStatus(name: string): Promise<string | undefined> {
  return describeStack(name).then((stack) => stack?.StackStatus, unlessDenied);
}

/** For `catch`: tolerates a denial, since a pipeline's credentials often may only assume the CDK's roles. */
export function unlessDenied(error: unknown): typeof DENIED {
  if (isDenied(error)) return DENIED;
  throw error;
}

export function isDenied(error: unknown): error is Error {
  return (
    error instanceof Error &&
    (/^(AccessDenied|Unauthorized)/.test(error.name) || isDenied(error.cause))
  );
}

/**
 * States of a stack whose creation has never succeeded. `UPDATE_FAILED` is among them, since a retry of a failed
 * creation with `--no-rollback` is an update, and ends in that state if it fails.
 */
export const UNFINISHED = [
  "REVIEW_IN_PROGRESS",
  "CREATE_IN_PROGRESS",
  "CREATE_FAILED",
  "ROLLBACK_COMPLETE",
  "UPDATE_FAILED",
];
