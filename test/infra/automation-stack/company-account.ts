import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { Stack } from "aws-cdk-lib";
import { Template } from "aws-cdk-lib/assertions";
import { AccountRootPrincipal, Role } from "aws-cdk-lib/aws-iam";
import { beforeAll, describe, expect, it } from "vitest";
import { parse } from "yaml";
import { FUNCTION_NAMES } from "../../../core/contracts/functions.ts";
import { DroverAutomation } from "../../../infra/index.ts";
import { writePackage } from "../../../infra/package.ts";
import { lightApp, standInCode } from "../../helpers/cdk.ts";
import { company } from "../../helpers/company.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { allow, decide } from "../../security/iam.ts";
import {
  EVERY_FIELD,
  EXAMPLES,
  type Example,
  ISOLATED,
  rolesOf,
  withResources,
} from "./examples.ts";
import { synthesize } from "./sample-stack.ts";

const read = (...path: string[]) => readFileSync(join(...path), "utf8");
const deploy = async (config) => withResources({ config, ...(await synthesize(config)) });
const { permissionsBoundary, bootstrapQualifier } = company();
const inCompany = ({ config }) => ({ ...config, permissionsBoundary, bootstrapQualifier });

/** CloudFormation's role after `cdk bootstrap --example-permissions-boundary`. */
function boundedAdministrator() {
  const { Resources } = parse(
    read(REPOSITORY, "node_modules/aws-cdk/lib/api/bootstrap/bootstrap-template.yaml"),
  );
  const { Statement } = Resources.CdkBoostrapPermissionsBoundaryPolicy.Properties.PolicyDocument;
  const boundary = JSON.parse(JSON.stringify(Statement), (_key, value) =>
    value["Fn::Sub"] ? permissionsBoundary : value,
  );
  return { role: "cfn-exec", statements: [allow("*")], boundary };
}

describe("in a company's account", () => {
  it.each(
    Object.entries({ production: EXAMPLES.production, isolated: ISOLATED, attached: EVERY_FIELD }),
  )(
    "a bounded role can create every role of the %s cluster, and no logical id changes",
    async (_, plain) => {
      const bounded = await deploy(inCompany(plain));
      const caller = boundedAdministrator();
      const answers = async ({ ofType }: Example) => {
        const all = ofType("IAM::Role").map(({ arn, Properties: { PermissionsBoundary: own } }) =>
          decide(caller, "iam:CreateRole", arn, own && { "iam:PermissionsBoundary": own }),
        );
        return [...new Set(await Promise.all(all))];
      };
      expect([await answers(plain), await answers(bounded)]).toEqual([["denied"], ["allowed"]]);
      const ids = ({ resources }: Example) => resources.map(({ stack, id }) => `${stack}/${id}`);
      expect(ids(bounded)).toEqual(ids(plain));
      const { manifest, stacks } = bounded.assembly;
      expect(
        JSON.stringify([manifest, stacks.map((each) => each.template)]).match(/.{40}hnb659fds/g),
      ).toBeNull();
    },
  );

  const boundariesIn = (template: Template) =>
    Object.values(template.findResources("AWS::IAM::Role")).map(
      (each) => each.Properties.PermissionsBoundary,
    );

  it("Terraform's package has the boundary, and needs no bootstrap stack", () => {
    const { outdir } = lightApp();
    writePackage(inCompany(EXAMPLES.attach), outdir, { code: standInCode });
    const template = Template.fromString(read(outdir, "template.json"));
    expect(new Set(boundariesIn(template))).toEqual(new Set([permissionsBoundary]));
    expect(Object.keys(template.toJSON().Parameters)).toEqual(["AssetsBucket"]);
  });

  it("DroverAutomation bounds only its own roles", () => {
    const config = inCompany(EXAMPLES.attach);
    const stack = new Stack(lightApp(), "Own", { env: config });
    new Role(stack, "Theirs", { assumedBy: new AccountRootPrincipal() });
    new DroverAutomation(stack, "Drover", { config, code: standInCode });
    const [theirs, ...ours] = boundariesIn(Template.fromStack(stack));
    expect([theirs, ...new Set(ours)]).toEqual([undefined, permissionsBoundary]);
  });

  it("the page on security names the functions that can read the shared Nomad token", async () => {
    const rows = read(REPOSITORY, "docs/reference/security.md")
      .split("### Their Nomad tokens")[1]
      .split("\n");
    const secret =
      "arn:aws:secretsmanager:eu-central-1:123456789012:secret:production/nomad-token-AbCdEf";
    for (const name of FUNCTION_NAMES) {
      const role = rolesOf(EXAMPLES.production).find((each) => each.role === `production-${name}`);
      const [, , tokens] = rows
        .map((row) => row.split("|"))
        .find(([, names]) => names?.includes(name));
      const expected = tokens.includes("shared") ? "allowed" : "denied";
      expect(await decide(role, "secretsmanager:GetSecretValue", secret), name).toBe(expected);
    }
  });

  describe("the manual's example", () => {
    let example: Example;
    beforeAll(async () => {
      example = await deploy(company());
    });
    const only = (type: string, stack: string, of = example) =>
      of.ofType(type).find((each) => each.stack === stack).Properties;
    const launched = (stack: string, of = example) =>
      only("EC2::LaunchTemplate", stack, of).LaunchTemplateData;

    it.each(["Servers", "Pools"])(
      "gives %s the image, and the script with the installer",
      (stack) => {
        const { assembly, config } = example;
        const userData = JSON.stringify(launched(stack).UserData);
        const [script] = globSync(
          `${assembly.directory}/asset.${/(\w{64})\.zip/.exec(userData)[1]}/setup`,
        );
        expect([read(script), read(`${script}-seconds`)]).toEqual([
          config.cluster.servers.setup.script,
          "120",
        ]);
        expect(userData).not.toContain("auditd");
        const parameters = JSON.stringify(assembly.getStackArtifact(stack).template.Parameters);
        expect(parameters).toContain("/images/hardened/arm64");
        expect(parameters).not.toContain("al2023");
      },
    );

    it("outdates only the machines whose script changes", async () => {
      const changed = await deploy(company({ "cluster.pools.0.setup.script": "#!/bin/sh" }));
      expect(launched("Pools", changed)).not.toEqual(launched("Pools"));
      expect(launched("Servers", changed)).toEqual(launched("Servers"));
    });

    it("adds the pool's policy and security group, and names the clients' group", () => {
      const [{ policyArns, securityGroupIds }] = example.config.cluster.pools;
      expect(only("IAM::Role", "Pools").ManagedPolicyArns).toContain(policyArns[0]);
      const { Outputs } = example.assembly.getStackArtifact("Foundation").template;
      const [clients] = Outputs.ClientSecurityGroupId.Value["Fn::GetAtt"];
      expect(launched("Pools").SecurityGroupIds).toEqual([
        `shop-foundation-${clients}`,
        ...securityGroupIds,
      ]);
    });

    it("can be shifted, and still replaces unhealthy instances", () => {
      expect(
        only("AutoScaling::AutoScalingGroup", "Pools").AvailabilityZoneImpairmentPolicy,
      ).toEqual({
        ZonalShiftEnabled: true,
        ImpairedZoneHealthCheckBehavior: "ReplaceUnhealthy",
      });
      expect(
        only("ElasticLoadBalancingV2::LoadBalancer", "Platform").LoadBalancerAttributes,
      ).toContainEqual({
        Key: "zonal_shift.config.enabled",
        Value: "true",
      });
    });

    it("lets patching read the parameter, and launch the owner's images", async () => {
      const patcher = rolesOf(example).find(({ role }) => role === "shop-run-runbook");
      const launch = (owner: string) =>
        decide(patcher, "ec2:RunInstances", "arn:aws:ec2:eu-central-1::image/ami-1", {
          "ec2:LaunchTemplate": "arn:aws:ec2:eu-central-1:123456789012:launch-template/lt-1",
          "ec2:Owner": owner,
        });
      expect([await launch("210987654321"), await launch("999999999999")]).toEqual([
        "allowed",
        "denied",
      ]);
      const parameter = "arn:aws:ssm:eu-central-1:123456789012:parameter/images/hardened/arm64";
      expect(await decide(patcher, "ssm:GetParameters", parameter)).toBe("allowed");
    });

    it("gives more memory to the functions that read all 200 nodes", () => {
      const larger = example
        .ofType("Lambda::Function")
        .flatMap(({ Properties: { FunctionName, MemorySize } }) =>
          MemorySize > 512 ? `${FunctionName} ${MemorySize}` : [],
        );
      expect(larger).toEqual(
        ["sweep", "scale-pools", "run-runbook", "issue-certificates"].map(
          (name) => `shop-${name} 1000`,
        ),
      );
    });
  });
});
