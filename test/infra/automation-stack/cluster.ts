import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Match, Template } from "aws-cdk-lib/assertions";
import { describe, expect, it } from "vitest";
import { parse } from "yaml";
import { kindOfAlarm } from "../../../core/contracts/alarms.ts";
import { introductionsPath } from "../../../core/contracts/config/cluster.ts";
import { parseWritten } from "../../../core/contracts/config/index.ts";
import { newestImageParameter } from "../../../core/contracts/config/patching.ts";
import { parseMessage } from "../../../core/contracts/events/messages.ts";
import { certificatePaths } from "../../../core/contracts/stored/certificates.ts";
import { checkPattern, matches } from "../../../local/aws/event-bridge.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { EXAMPLES, type Example, ISOLATED } from "./examples.ts";
import { allowedWith, synthesize } from "./sample-stack.ts";

const SMALL = parse(readFileSync(join(REPOSITORY, "examples/small.yaml"), "utf8"));

/** The templates of all stacks, by their ids. */
function templatesOf({ assembly }: Pick<Example, "assembly">): Record<string, Template> {
  return Object.fromEntries(
    assembly.stacks.map(({ id, template }) => [id, Template.fromJSON(template)]),
  );
}

/** The templates of a cluster with one pool, as somebody might write it. */
async function templatesWith(written: { readonly cluster: object; readonly vpc?: object }) {
  const { pools } = SMALL.cluster;
  const cluster = { pools, ...written.cluster };
  return templatesOf(await synthesize(parseWritten({ ...SMALL, ...written, cluster }, "it")));
}

const small = templatesOf(EXAMPLES.small);
const production = templatesOf(EXAMPLES.production);
const isolated = templatesOf(ISOLATED);

/** What holds data, runs machines, or has an address that others know. */
const STATEFUL =
  /^AWS::\w+::(Table|VPC|Subnet|EIP|Key|Secret|HostedZone|PrivateDnsNamespace|Service|Bucket|AutoScalingGroup|FileSystem|Repository|Workspace|LoadBalancer|VPNConnection)$/;

it("an update replaces nothing that holds state: logical ids are those of stateful.txt", async () => {
  const lines = [...EXAMPLES.production.resources, ...ISOLATED.resources]
    .filter(({ Type }) => STATEFUL.test(Type))
    .map(({ stack, Type, id }) => `${stack} ${Type} ${id}`);
  await expect(`${[...new Set(lines)].sort().join("\n")}\n`).toMatchFileSnapshot(
    "automation-stack/stateful.txt",
  );
});

it("another zone or a NAT gateway moves no subnet, and changes no address", () => {
  const subnets = ({ Network }: Record<string, Template>) =>
    Object.entries(Network?.findResources("AWS::EC2::Subnet") ?? {}).map(([id, { Properties }]) => [
      id,
      Properties.AvailabilityZone,
      Properties.CidrBlock,
    ]);
  expect(subnets(production)).toEqual(expect.arrayContaining(subnets(isolated)));
  expect(subnets(isolated)).toHaveLength(4);
});

it("a deployment keeps the size to which a pool has been scaled, and replaces no instance", () => {
  production.Pools?.allResources("AWS::AutoScaling::AutoScalingGroup", {
    Properties: { DesiredCapacity: Match.absent() },
    UpdatePolicy: Match.absent(),
  });
});

it("new servers launch before old servers terminate, and the servers' functions get the service name", () => {
  production.Servers?.hasResource("AWS::AutoScaling::AutoScalingGroup", {
    Properties: {
      DesiredCapacity: "3",
      HealthCheckType: "EC2",
      InstanceMaintenancePolicy: { MinHealthyPercentage: 100 },
      LifecycleHookSpecificationList: [{ HeartbeatTimeout: 7_200 }, { HeartbeatTimeout: 3_600 }],
    },
    UpdatePolicy: Match.absent(),
  });
  const told = { Environment: { Variables: { DROVER_SERVERS_SERVICE: Match.anyValue() } } };
  production.Automation?.resourcePropertiesCountIs("AWS::Lambda::Function", told, 2);
});

it("servers reach each other on the ports of raft and gossip, including Consul's WAN gossip", () => {
  const open = EXAMPLES.production
    .ofType("EC2::SecurityGroupIngress")
    .map(({ Properties }) => Properties)
    .filter(
      (rule) => /Servers/.test(`${rule.GroupId}`) && rule.SourceSecurityGroupId === rule.GroupId,
    )
    .map(({ IpProtocol, FromPort }) => `${FromPort}/${IpProtocol}`);
  const gossip = [4648, 8301, 8302].flatMap((port) => [`${port}/tcp`, `${port}/udp`]);
  expect(open).toEqual(expect.arrayContaining(["4647/tcp", "8300/tcp", "8201/tcp", ...gossip]));
});

it("a machine's request for a certificate starts issue-certificates, and other parameters do not", () => {
  const { config, ofType } = EXAMPLES.production;
  const text = readFileSync(join(REPOSITORY, "examples/certificate-request.json"), "utf8");
  const targetsOf = (operation: string, name: string) =>
    ofType("Events::Rule").flatMap(({ Properties }) => {
      const { EventPattern, EventBusName, Targets } = Object(Properties);
      if (!EventPattern || EventBusName) return [];
      checkPattern(EventPattern);
      return matches(EventPattern, { ...JSON.parse(text), detail: { operation, name } })
        ? Targets
        : [];
    });
  const request = `${certificatePaths(introductionsPath(config.name)).requests}/i-0123456789abcdef0`;
  expect(parseMessage(text)).toMatchObject({
    kind: "certificate-request",
    event: { detail: { name: request } },
  });
  expect(targetsOf("Update", request)).toMatchObject([
    { Arn: expect.stringContaining("IssueCertificatesWorkQueue") },
  ]);
  expect(targetsOf("Create", request)).toEqual([]);
  expect(targetsOf("Update", "/shop/database")).toEqual([]);
});

it("the console recognises every alarm of the deployment", () => {
  const { config, ofType } = EXAMPLES.production;
  const names = ofType("CloudWatch::Alarm").map(({ Properties }) => `${Properties.AlarmName}`);
  expect(names).toContain(`${config.name}-ingress-down`);
  expect(names.filter((name) => !kindOfAlarm(config.name, name))).toEqual([]);
});

it("an alarm fires when the schedule can't start the restore test", () => {
  const Name = `${EXAMPLES.production.config.name}-restore-test`;
  production.Backup?.hasResourceProperties("AWS::Events::Rule", { Name });
  production.Automation?.hasResourceProperties("AWS::CloudWatch::Alarm", {
    Namespace: "AWS/Events",
    MetricName: "FailedInvocations",
    Dimensions: [{ Name: "RuleName", Value: Name }],
  });
});

it("machines start from the images that the pipelines publish, once the configuration says so", () => {
  const images = (...templates: (Template | undefined)[]) =>
    JSON.stringify(templates)
      .match(/(?<=")\/imagebuilder\/[^"]+/g)
      ?.sort();
  expect(images(isolated.Images)).toHaveLength(2);
  expect(images(isolated.Servers, isolated.Pools)).toEqual(images(isolated.Images));
  expect(images(production.Servers, production.Pools)).toBeUndefined();
  const unused = { name: "blue", cluster: { images: { use: false } } };
  expect(newestImageParameter(unused, { instanceTypes: ["t4g.small"] })).toContain("amazon-linux");
});

describe.each(Object.entries({ small, production }))(
  "the machines of the %s cluster",
  (_, stacks) => {
    const { Servers, Pools, Foundation, Automation } = stacks as Record<string, Template>;
    const groups = [Servers, Pools].flatMap((stack) =>
      Object.values(stack?.findResources("AWS::AutoScaling::AutoScalingGroup") ?? {}),
    );
    const templates = [Servers, Pools].flatMap((stack) =>
      Object.values(stack?.findResources("AWS::EC2::LaunchTemplate") ?? {}),
    );

    it("keep their role from containers, and their disks encrypted", () => {
      expect(templates).toHaveLength(groups.length);
      for (const { Properties } of templates) {
        expect(Properties.LaunchTemplateData).toMatchObject({
          MetadataOptions: { HttpTokens: "required", HttpPutResponseHopLimit: 1 },
        });
        for (const { Ebs } of Properties.LaunchTemplateData.BlockDeviceMappings)
          expect(Ebs.Encrypted).toBe(true);
        expect(Properties.LaunchTemplateData).not.toHaveProperty("KeyName");
      }
    });

    it("wait for Drover from the first one on", () => {
      for (const { Properties } of groups) {
        // Only a group that never launches first may let an unchecked instance in.
        const isKept = Properties.InstanceMaintenancePolicy.MinHealthyPercentage === 0;
        const DefaultResult = isKept ? "CONTINUE" : "ABANDON";
        expect(Properties.LifecycleHookSpecificationList).toMatchObject([
          { LifecycleHookName: "drover-launch", HeartbeatTimeout: 7_200, DefaultResult },
          { LifecycleHookName: "drover-terminate", DefaultResult: "CONTINUE" },
        ]);
      }
    });

    it("can be reached from inside the network only, and not by SSH", () => {
      const rules = [
        ...Object.values(Foundation?.findResources("AWS::EC2::SecurityGroupIngress") ?? {}),
        ...Object.values(Foundation?.findResources("AWS::EC2::SecurityGroup") ?? {}).flatMap(
          ({ Properties }) =>
            (Properties.SecurityGroupIngress ?? []).map((rule: object) => ({ Properties: rule })),
        ),
      ].map(({ Properties }) => Properties);
      expect(rules.length).toBeGreaterThan(10);
      for (const { CidrIp = "10.64.0.0/16", FromPort, ToPort } of rules) {
        expect(CidrIp).toBe("10.64.0.0/16");
        expect(FromPort <= 22 && ToPort >= 22).toBe(false);
      }
    });

    it("that are clients can't unseal Vault", () => {
      expect(JSON.stringify(Servers?.toJSON())).toContain("kms:Decrypt");
      expect(JSON.stringify(Pools?.toJSON())).not.toContain("kms:");
    });

    it("are known to the functions, which may read their CA", () => {
      if (!Automation) throw new Error("there is one");
      const [[, resources] = []] = allowedWith(Automation, "sweep", "ssm:GetParameters");
      expect(resources).toEqual([expect.stringMatching(/parameter\/drover\/\w+\/ca\.pem$/)]);
    });
  },
);

it("a cluster in an existing network has no network of its own", async () => {
  const vpc = {
    id: "vpc-0a1b2c3d",
    availabilityZones: ["eu-central-1a"],
    privateSubnetIds: ["subnet-0a1b2c3d"],
    cidr: "10.0.0.0/16",
  };
  const stacks = await templatesWith({ vpc, cluster: {} });
  expect(stacks).not.toHaveProperty("Network");
  stacks.Pools?.hasResourceProperties("AWS::AutoScaling::AutoScalingGroup", {
    VPCZoneIdentifier: vpc.privateSubnetIds,
  });
});
