import { AssumeRoleCommand, STSClient } from "@aws-sdk/client-sts";
import { qualifierOf } from "../../core/contracts/config/account.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { partitionOf } from "../../core/contracts/stored/introduction.ts";
import { openClient } from "../../views/sources/aws.ts";
import type { Stack } from "./assembly.ts";

/** The options of an AWS client. Without `credentials`, the client uses the shell's. */
export interface Identity {
  readonly credentials?: {
    readonly accessKeyId: string;
    readonly secretAccessKey: string;
    readonly sessionToken: string;
  };
}

/** Assumes a role of the CDK's bootstrap stack. A pipeline often has no other permission. */
export async function assumeRole(RoleArn: string, RoleSessionName: string): Promise<Identity> {
  const { Credentials } = await openClient(STSClient).send(
    new AssumeRoleCommand({ RoleArn, RoleSessionName }),
  );
  const { AccessKeyId = "", SecretAccessKey = "", SessionToken = "" } = Credentials ?? {};
  return {
    credentials: {
      accessKeyId: AccessKeyId,
      secretAccessKey: SecretAccessKey,
      sessionToken: SessionToken,
    },
  };
}

/** Assumes the CDK's read-only role, if the stacks name one. */
export async function assumeLookupRole(
  config: Config,
  [stack]: readonly Stack[],
): Promise<Identity> {
  if (!stack?.lookupRole) return {};

  const RoleArn = stack.lookupRole.replace(/\$\{AWS::Partition\}/, partitionOf(config.region));
  return assumeRole(RoleArn, "drover-plan");
}

/** The fields that determine the names of the bootstrap stack's resources. */
export type Bootstrapped = Pick<Config, "account" | "region" | "bootstrapQualifier">;

/** The name of the bootstrap stack's bucket, or of one of its roles. */
export function bootstrapName(
  resource: "assets" | "file-publishing-role" | "cfn-exec-role",
  config: Bootstrapped,
): string {
  return `cdk-${qualifierOf(config)}-${resource}-${config.account}-${config.region}`;
}
