import { S3ControlClient } from "@aws-sdk/client-s3-control";
import { describe, expect, it, vi } from "vitest";
import { checkSettings } from "../../../cli/deploy/account.ts";
import { parseWritten } from "../../../core/contracts/config/index.ts";
import { issuerOf } from "../../../core/contracts/config/platform-parts.ts";
import { InstanceId } from "../../../core/contracts/ids.ts";
import { instanceArn } from "../../../core/contracts/stored/introduction.ts";
import {
  isAllowed,
  isTrusted,
  SUBMITTER,
  synthesizeParts,
  withParts,
} from "../../helpers/platform-parts.ts";

const { config, find } = synthesizeParts({ logs: { to: "s3" } });
const arn = (service: string, resource: string) =>
  `arn:aws:${service}:${config.region}:${config.account}:${resource}`;
/** Stands for a broad policy that the caller has, too. */
const everywhere = (Action: string) => ({
  Version: "2012-10-17",
  Statement: [{ Effect: "Allow", Action, Resource: "*" }],
});

describe("the parts of the platform", () => {
  it.each([
    ["global:default:reports:web:server:aws", "sts.amazonaws.com", true],
    ["global:default:reports:web:server:aws", "vault.io", false],
    ["global:default:reports-2:web:server:aws", "sts.amazonaws.com", false],
    ["global:test:reports:web:server:aws", "sts.amazonaws.com", false],
    ["global:test:global:default:reports:web:server:aws", "sts.amazonaws.com", false],
    ["global:default:other:reports:server:aws", "sts.amazonaws.com", false],
  ])("the role of the job reports trusts %s for %s: %s", async (sub, aud, expected) => {
    expect(await isTrusted(find("IAM::Role", "reports"), { iss: issuerOf(config), sub, aud })).toBe(
      expected,
    );
  });

  it("only submit-jobs can publish a signing key", async () => {
    const { PolicyDocument } = find("S3::BucketPolicy", "Issuer");
    const put = {
      action: "s3:PutObject",
      resource: `arn:aws:s3:::drover-oidc-${config.account}/.well-known/jwks.json`,
    };
    expect(
      await isAllowed({ ...put, principal: SUBMITTER }, [everywhere("s3:*")], PolicyDocument),
    ).toBe(true);
    expect(await isAllowed(put, [everywhere("s3:*")], PolicyDocument)).toBe(false);
  });

  it("an account that blocks public buckets stops the deployment, unless it has an issuer of its own", async () => {
    vi.spyOn(S3ControlClient.prototype, "send").mockResolvedValue({
      PublicAccessBlockConfiguration: { BlockPublicPolicy: true },
    });
    const check = (parts) => {
      const Properties = parts.find("S3::Bucket", "Issuer");
      const resources = { issuer: { Type: "AWS::S3::Bucket", Properties } };
      return checkSettings({ deployed: [], wanted: [{ resources }] }, config);
    };
    await expect(check({ find })).rejects.toThrow("platform.issuer");
    await expect(
      check(synthesizeParts({ issuer: "https://oidc.example.com" })),
    ).resolves.toBeUndefined();
  });

  it("Vector writes logs and can't read them", async () => {
    const own = [find("IAM::Policy", "vector").PolicyDocument];
    const resource = `arn:aws:s3:::drover-logs-${config.account}/jobs/default/hello/a.log.gz`;
    expect(await isAllowed({ action: "s3:PutObject", resource }, own)).toBe(true);
    expect(await isAllowed({ action: "s3:GetObject", resource }, own)).toBe(false);
  });

  it.each([
    ["ecr:BatchGetImage", "drover/hello", true],
    ["ecr:PutImage", "drover/hello", false],
    ["ecr:BatchGetImage", "others/hello", false],
    ["ecr:BatchImportUpstreamImage", "drover-quay/prometheus/busybox", true],
    ["ecr:CreateRepository", "drover/new", false],
  ])("a node may do %s on %s: %s", async (action, name, expected) => {
    const own = [find("IAM::ManagedPolicy", "Nodesberlin").PolicyDocument];
    expect(await isAllowed({ action, resource: arn("ecr", `repository/${name}`) }, own)).toBe(
      expected,
    );
  });

  it("the EBS controller can't take the disk of a server", async () => {
    const own = [
      find("IAM::Policy", "ebscontroller").PolicyDocument,
      everywhere("ec2:DetachVolume"),
    ];
    const detach = { action: "ec2:DetachVolume", resource: arn("ec2", "volume/vol-1") };
    expect(await isAllowed(detach, own)).toBe(false);
    expect(
      await isAllowed({ ...detach, context: { "aws:ResourceTag/drover-volumes": "drover" } }, own),
    ).toBe(true);
  });

  it.each([
    ["CreateVolume", { "aws:ResourceTag/drover-volumes": "drover" }, true],
    ["CreateVolume", {}, false],
    ["CreateVolume", { "aws:ResourceTag/drover:final-snapshot": "drover" }, false],
    ["CreateVolume", { "aws:ResourceTag/drover-volumes": "other" }, false],
    ["EnableFastSnapshotRestores", {}, false],
    ["DeleteSnapshot", { "aws:ResourceTag/drover-volumes": "drover" }, true],
    ["DeleteSnapshot", { "aws:ResourceTag/drover-volumes": "other" }, false],
    ["LockSnapshot", {}, false],
    ["DeleteTags", {}, false],
  ])("the EBS controller may do %s on a snapshot with %j: %s", async (name, context, expected) => {
    const own = [find("IAM::Policy", "ebscontroller").PolicyDocument, everywhere("ec2:*")];
    const resource = `arn:aws:ec2:${config.region}::snapshot/snap-1`;
    expect(await isAllowed({ action: `ec2:${name}`, resource, context }, own)).toBe(expected);
  });

  it("the EBS controller can create a volume, which has no tag yet", async () => {
    const own = [find("IAM::Policy", "ebscontroller").PolicyDocument, everywhere("ec2:*")];
    const resource = arn("ec2", "volume/vol-1");
    expect(await isAllowed({ action: "ec2:CreateVolume", resource }, own)).toBe(true);
  });

  it("AWS Backup keeps daily backups of the volumes that the EBS controller tags", () => {
    expect(find("Backup::BackupSelection", "Volumes").BackupSelection.ListOfTags).toEqual([
      { ConditionKey: "drover-volumes", ConditionType: "STRINGEQUALS", ConditionValue: "drover" },
    ]);
    expect(find("Backup::BackupPlan", "Plan").BackupPlan.BackupPlanRule).toMatchObject([
      { ScheduleExpression: "cron(0 5 * * ? *)", Lifecycle: { DeleteAfterDays: 14 } },
    ]);
  });

  it("a machine outside AWS reads its own introduction, and no other parameter", async () => {
    const own = [find("IAM::Policy", "Sitesberlin").PolicyDocument, everywhere("ssm:GetParameter")];
    const me = "mi-0123456789abcdef0";
    const mayRead = (id: string, name = `drover/nodes/${id}/introduction`) => {
      const context = {
        "ssm:SourceInstanceARN": arn("ssm", `managed-instance/${me}`),
        "aws:ResourceTag/drover:instance": instanceArn(config, InstanceId.parse(id)),
      };
      return isAllowed(
        { action: "ssm:GetParameter", resource: arn("ssm", `parameter/${name}`), context },
        own,
      );
    };
    expect(await mayRead(me)).toBe(true);
    expect(await mayRead("mi-0123456789abcdef1")).toBe(false);
    expect(await mayRead("i-0123456789abcdef0")).toBe(false);
    expect(await mayRead(me, "database/password")).toBe(false);
  });

  it.each([
    [{ storage: { pool: "berlin" } }, "storage.pool: must be a node pool in AWS: default"],
    [{ clientSecurityGroupIds: [] }, "storage.efs needs the clients' security groups"],
    [{ jobRoles: [{ job: "*" }] }, "jobRoles.0.job: must be letters"],
    [
      { sites: [{ name: "a", cidr: "192.0.2.0/24", vpn: "203.0.113.7" }] },
      "vpn: needs cluster.network",
    ],
    [{ sites: [{ name: "a", cidr: "0.0.0.0/0" }] }, "cidr: overlaps the VPC"],
    [{ sites: [{ name: "a", cidr: "10.0.7.0/24" }] }, "cidr: overlaps the VPC"],
  ])("refuse %j", (change, message) => {
    expect(() => parseWritten(withParts(change), "it")).toThrow(message);
  });
});
