import { EC2Client } from "@aws-sdk/client-ec2";
import { KMSClient } from "@aws-sdk/client-kms";
import { S3ControlClient } from "@aws-sdk/client-s3-control";
import { expect, it, vi } from "vitest";
import { checkSettings } from "../../cli/deploy/account.ts";

const config = { account: "123456789012", region: "eu-central-1" };
const KEY = "arn:aws:kms:eu-central-1:123456789012:key/1";
const ROLE =
  "arn:aws:iam::123456789012:role/aws-service-role/autoscaling.amazonaws.com/AWSServiceRoleForAutoScaling";
const GROUP = { Type: "AWS::AutoScaling::AutoScalingGroup" };
const PUBLIC = {
  Type: "AWS::S3::Bucket",
  Properties: { PublicAccessBlockConfiguration: { BlockPublicAcls: true } },
};

/** @param answers by the name of the call. Other calls are denied. @returns the warnings and the error. */
async function check(answers, wanted, deployed = {}): Promise<string> {
  for (const Client of [EC2Client, KMSClient, S3ControlClient]) {
    vi.spyOn(Client.prototype, "send").mockImplementation(async (command) => {
      const answer = answers[command.constructor.name.replace(/Command$/, "")];
      if (!answer) throw new Error("denied");
      return answer;
    });
  }
  const lines = [];
  vi.spyOn(console, "error").mockImplementation((line) => lines.push(line));
  const stacks = { wanted: [{ resources: wanted }], deployed: [{ resources: deployed }] };
  await checkSettings(stacks, config).catch(({ message }) => lines.push(`error: ${message}`));
  return lines.join("\n");
}

const allow = (Principal, Action) => ({ Effect: "Allow", Principal, Action, Resource: "*" });
const policy = (...more) => {
  const Statement = [allow({ AWS: "arn:aws:iam::123456789012:root" }, "kms:*"), ...more];
  return { GetKeyPolicy: { Policy: JSON.stringify({ Statement }) } };
};
const described = (fields) => ({ DescribeKey: { KeyMetadata: { Arn: KEY, ...fields } } });
const OWN_KEY = {
  GetEbsDefaultKmsKeyId: { KmsKeyId: KEY },
  ...described({ KeyManager: "CUSTOMER", Enabled: true }),
  ...policy(),
  ListGrants: { Grants: [] },
};
const USE = allow({ AWS: [ROLE] }, ["kms:Decrypt", "kms:GenerateDataKey*"]);
const GRANT = allow({ AWS: ROLE }, "kms:CreateGrant");
const REFUSED = /^error: .*key\/1, does not grant access to .*AWSServiceRoleForAutoScaling/;
const UNKNOWN = /^warning: .*can't be checked/;

it.each([
  ["is AWS's", { GetEbsDefaultKmsKeyId: { KmsKeyId: "alias/aws/ebs" } }, /^$/],
  ["is AWS's, by its ARN", described({ KeyManager: "AWS" }), /^$/],
  ["may not be asked for", { GetEbsDefaultKmsKeyId: undefined }, /^$/],
  ["has the default policy", {}, REFUSED],
  ["admits Auto Scaling", policy(USE, GRANT), /^$/],
  ["admits anybody through EC2", policy(allow("*", "kms:*")), /^$/],
  ["admits a service", policy(allow({ Service: "logs.amazonaws.com" }, "kms:*")), REFUSED],
  ["lets Auto Scaling create no grant", policy(USE), REFUSED],
  ["only denies a grant", policy(USE, { ...GRANT, Effect: "Deny" }), REFUSED],
  ["has a grant for Auto Scaling", { ListGrants: { Grants: [{}] } }, /^$/],
  ["is disabled", described({ Enabled: false }), /^error: .*is not enabled/],
  ["hides its policy", { GetKeyPolicy: undefined }, UNKNOWN],
  ["hides its grants", { ListGrants: undefined }, UNKNOWN],
  ["has a policy of another form", policy({ ...GRANT, Action: undefined }), UNKNOWN],
])("the default key for EBS %s", async (_, answers, expected) => {
  expect(await check({ ...OWN_KEY, ...answers }, { GROUP })).toMatch(expected);
});

const blocking = (setting) => ({
  GetPublicAccessBlock: { PublicAccessBlockConfiguration: { [setting]: true } },
});

it.each([
  [blocking("BlockPublicPolicy"), /^error: .*BlockPublicPolicy.*platform.issuer/],
  [blocking("RestrictPublicBuckets"), /^error: .*RestrictPublicBuckets/],
  [blocking("BlockPublicAcls"), /^$/],
  [{}, /^$/],
])("a public bucket in an account with %j", async (answers, expected) => {
  expect(await check(answers, { GROUP, PUBLIC }, { GROUP })).toMatch(expected);
});

it("does not stop a deployment that adds neither the first group nor a public bucket", async () => {
  const answers = { ...OWN_KEY, ...blocking("BlockPublicPolicy") };
  expect(await check(answers, {})).toBe("");
  expect(await check(answers, { GROUP, PUBLIC }, { GROUP, PUBLIC })).toBe("");
});
