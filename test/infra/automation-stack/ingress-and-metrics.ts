import { globSync, readFileSync } from "node:fs";
import { Match, Template } from "aws-cdk-lib/assertions";
import { describe, expect, it } from "vitest";
import { readAssembledConfig } from "../../../cli/deploy/assembly.ts";
import { parseConfig } from "../../../core/contracts/config/index.ts";
import { allowedWith, config, synthesize } from "./sample-stack.ts";

const ingress = {
  domain: "apps.example.com",
  pool: "default",
  certificateArn: `arn:aws:acm:${config.region}:${config.account}:certificate/12345678-1234-1234-1234-123456789012`,
  publicSubnetIds: ["subnet-0aaaaaaaaaaaaaaaa", "subnet-0bbbbbbbbbbbbbbbb"],
};
const existing = (change: object) =>
  parseConfig(
    {
      ...config,
      rotate: undefined,
      runbooks: undefined,
      groups: [{ name: "clients" }],
      platform: { ingress },
      ...change,
    },
    "it",
  );

describe("ingress and metrics on an existing cluster", async () => {
  const clients = "sg-0cccccccccccccccc";
  const platform = {
    ingress: {
      ...ingress,
      allowFrom: ["203.0.113.0/24"],
      waf: true,
      wafExceptions: ["CrossSiteScripting_BODY", "SizeRestrictions_BODY"],
      idleTimeoutSeconds: 180,
    },
    metrics: {
      storage: "managed",
      grafana: "managed",
      rules: { "shop.yaml": "groups: [] # tulip" },
    },
    clientSecurityGroupIds: [clients],
    nomadTokenSecret: "platform-token",
  };
  const { assembly, template: automation } = await synthesize(existing({ platform }));
  const template = Template.fromJSON(assembly.getStackArtifact("Platform").template);

  it("the load balancer is in the given subnets, and open only to the given networks", () => {
    template.hasResourceProperties("AWS::ElasticLoadBalancingV2::LoadBalancer", {
      Subnets: ingress.publicSubnetIds,
    });
    template.hasResourceProperties("AWS::EC2::SecurityGroup", {
      SecurityGroupIngress: [80, 443].map((ToPort) => ({ CidrIp: "203.0.113.0/24", ToPort })),
    });
  });

  it.each([
    [8080, "Load balancer"],
    [8082, "Load balancer"],
    [8082, "Metrics"],
    [4646, "Metrics"],
  ])("port %i of the clients is opened for: %s", (ToPort, who) => {
    template.hasResourceProperties("AWS::EC2::SecurityGroupIngress", {
      GroupId: clients,
      ToPort,
      Description: Match.stringLikeRegexp(who),
    });
  });

  it("the WAF only counts large bodies and the owner's exceptions", () => {
    const [{ Properties }] = Object.values(template.findResources("AWS::WAFv2::WebACL"));
    expect(
      Properties.Rules.flatMap(
        ({ Statement }) => Statement.ManagedRuleGroupStatement.RuleActionOverrides ?? [],
      ),
    ).toEqual(
      ["SizeRestrictions_BODY", "CrossSiteScripting_BODY"].map((Name) => ({
        Name,
        ActionToUse: { Count: {} },
      })),
    );
  });

  it("Traefik keeps an idle connection longer than the load balancer", () => {
    template.hasResourceProperties("AWS::ElasticLoadBalancingV2::LoadBalancer", {
      LoadBalancerAttributes: Match.arrayWith([
        { Key: "idle_timeout.timeout_seconds", Value: "180" },
      ]),
    });
    expect(JSON.stringify(template.findResources("AWS::SSM::Parameter"))).toMatch(
      /idle_timeout_seconds\W+210/,
    );
  });

  it("only submit-jobs carries the team's rules, and a later deployment of the assembly finds them", () => {
    const files = globSync(`${assembly.directory}/bundles/*/*/drover.json`);
    expect(files.filter((file) => readFileSync(file, "utf8").includes("tulip"))).toEqual([
      expect.stringContaining("submit-jobs"),
    ]);
    expect(readAssembledConfig(assembly.directory).platform.metrics.rules).toEqual(
      platform.metrics.rules,
    );
  });

  it("the outputs name what the operator has to attach", () => {
    expect(Object.keys(template.findOutputs("*"))).toEqual(
      expect.arrayContaining(["TargetGroupArndefault", "NodePolicyArndefault", "GrafanaUrl"]),
    );
  });

  it("Traefik and Prometheus discover Nomad-native services in no namespace by default", () => {
    const jobs = JSON.stringify(template.findResources("AWS::SSM::Parameter"));
    expect(jobs.match(/(?<=nomad_namespaces\W+)\[.*?\]/g)).toEqual(["[]", "[]"]);
  });

  it("the ingress's alarm and Alertmanager reach both topics", () => {
    const { topicArn, urgentTopicArn } = config.alarms;
    const topics = [topicArn, urgentTopicArn];
    template.hasResourceProperties("AWS::CloudWatch::Alarm", {
      AlarmDescription: Match.stringLikeRegexp("^Urgent.*#ingress-down$"),
      AlarmActions: topics,
      OKActions: topics,
    });
    const jobs = JSON.stringify(template.findResources("AWS::SSM::Parameter"));
    expect(jobs).toMatch(new RegExp(`urgent_topic_arn\\W+${urgentTopicArn}`));
    template.hasResourceProperties("AWS::IAM::ManagedPolicy", {
      PolicyDocument: {
        Statement: Match.arrayWith([
          Match.objectLike({ Action: "sns:Publish", Resource: Match.arrayWith([urgentTopicArn]) }),
        ]),
      },
    });
  });

  it("only submit-jobs reads the token that may submit jobs", () => {
    expect(JSON.stringify(allowedWith(automation, "submit-jobs", "secretsmanager"))).toContain(
      "platform-token",
    );
    expect(JSON.stringify(automation.toJSON()).match(/platform-token/g)).toHaveLength(1);
  });

  it.each([
    ["there is no node pool edge", { platform: { ingress: { ...ingress, pool: "edge" } } }],
    ["needs hostedZoneId", { platform: { ingress: { ...ingress, certificateArn: undefined } } }],
    [
      "publicSubnetIds: is missing",
      { platform: { ingress: { ...ingress, publicSubnetIds: undefined } } },
    ],
    [
      "requests would fail",
      { groups: [{ name: "clients", drain: { maxKillTimeoutSeconds: 10 } }] },
    ],
    ["requests would fail", { groups: [{ name: "clients", drain: { ignoreSystemJobs: true } }] }],
    [
      "needs waf: true",
      { platform: { ingress: { ...ingress, wafExceptions: ["GenericLFI_BODY"] } } },
    ],
    [
      "GenericLFI_BODY",
      { platform: { ingress: { ...ingress, waf: true, wafExceptions: ["GenericLFI_Body"] } } },
    ],
    [
      "needs grafana: private",
      { platform: { metrics: { grafana: "off", dashboardFiles: ["a.json"] } } },
    ],
    ["the section consul is missing", { consul: undefined }],
    ["needs storage: managed", { platform: { metrics: { grafana: "managed" } } }],
  ])("a configuration is refused with: %s", (message, change) => {
    expect(() => existing(change)).toThrow(message);
  });
});
