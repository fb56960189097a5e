import { Duration, RemovalPolicy, Validations } from "aws-cdk-lib";
import { LogGroup } from "aws-cdk-lib/aws-logs";
import { BlockPublicAccess, Bucket } from "aws-cdk-lib/aws-s3";
import { Construct } from "constructs";
import { PLATFORM_NAMESPACE, type PlatformConfig } from "../../core/contracts/config/platform.ts";
import { logBucketName, logGroupName } from "../../core/contracts/config/platform-parts.ts";
import { allow, type Permissions } from "../permissions/statements.ts";
import type { JobRoles } from "./job-roles.ts";
import type { Platform } from "./platform.ts";

const removalPolicy = RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE;

/** Vector on every node, and the log group or bucket to which it may write. It can't read there. */
export class Logs extends Construct {
  constructor(platform: Platform, roles: JobRoles, logs: NonNullable<PlatformConfig["logs"]>) {
    super(platform, "Logs");
    const { config } = platform;
    const { to, retentionDays } = logs;
    const destination = to === "s3" ? logBucketName(config) : logGroupName(config);
    const role = roles.add(
      { namespace: PLATFORM_NAMESPACE, job: "vector", policyArns: [] },
      to === "s3"
        ? this.#bucket(destination, retentionDays)
        : this.#group(destination, retentionDays),
    );
    const variables = { to, destination, region: config.region, role_arn: role.roleArn };
    platform.runJob("vector", variables).node.addDependency(role);
  }

  #group(logGroupName: string, retention: number): Permissions {
    const group = new LogGroup(this, "Group", { logGroupName, retention, removalPolicy });
    const actions = ["logs:CreateLogStream", "logs:DescribeLogStreams", "logs:PutLogEvents"];
    return allow(actions, [group.logGroupArn]);
  }

  #bucket(bucketName: string, retentionDays: number): Permissions {
    const bucket = new Bucket(this, "Bucket", {
      bucketName,
      blockPublicAccess: BlockPublicAccess.BLOCK_ALL,
      enforceSSL: true,
      lifecycleRules: [{ expiration: Duration.days(retentionDays) }],
      removalPolicy,
    });
    Validations.of(bucket).acknowledge({
      id: "AwsSolutions::AwsSolutions-S1",
      reason: "Every node writes to it all the time. CloudTrail can record who reads.",
    });
    const objects = `arn:${bucket.stack.partition}:s3:::${bucketName}/jobs/*`;
    return allow(["s3:PutObject"], [objects], { because: "Each batch of lines is a new object." });
  }
}
