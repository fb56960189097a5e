import { Stack } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { hasRecycleBin } from "../../core/contracts/config/disruption.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { DISK_TAGS } from "../../core/contracts/recycle-bin.ts";
import * as may from "./statements.ts";

/** Setting the two tags for Recycle Bin. It allows no reading, restoring or deleting of a volume. */
export function tagDisks(scope: Construct, config: Config): may.Permissions {
  if (!hasRecycleBin(config)) return may.NOTHING;
  const arn = Stack.of(scope).formatArn({ service: "ec2", resource: "volume", resourceName: "*" });
  return may.combine(
    may.describe("ec2:DescribeTags", "ec2:DescribeVolumes"),
    may.allow(["ec2:CreateTags"], [arn], {
      because: "EC2 chooses the ids. The conditions keep to Drover's two tags.",
      conditions: {
        StringEquals: { [`aws:RequestTag/${DISK_TAGS.deployment}`]: config.name },
        "ForAllValues:StringEquals": { "aws:TagKeys": Object.values(DISK_TAGS) },
      },
    }),
  );
}
