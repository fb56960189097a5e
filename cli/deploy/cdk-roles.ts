import { AssumeRoleCommand, STSClient } from "@aws-sdk/client-sts";
import type { Config } from "../../core/contracts/config/index.ts";

/** The options of an AWS client. Without credentials it uses those of the shell. */
export interface Identity {
  readonly credentials?: {
    readonly accessKeyId: string;
    readonly secretAccessKey: string;
    readonly sessionToken: string;
  };
}

/** Assumes a role of the CDK's bootstrap stack, which is often all that a pipeline may do. */
export async function assumeRole(RoleArn: string, RoleSessionName: string): Promise<Identity> {
  const { Credentials } = await new STSClient({}).send(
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

export function partitionOf({ region }: Pick<Config, "region">): string {
  return region.startsWith("cn-") ? "aws-cn" : region.startsWith("us-gov-") ? "aws-us-gov" : "aws";
}
