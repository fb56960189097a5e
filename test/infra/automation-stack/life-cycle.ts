import { expect, it, vi } from "vitest";
import { Platform } from "../../../core/contracts/config/platform.ts";
import { queueHandler } from "../../../lambdas/runtime/handler.ts";
import { EXAMPLES, ISOLATED } from "./examples.ts";
import { synthesize } from "./sample-stack.ts";

const { small, production, attach } = EXAMPLES;
const stacksOf = ({ assembly }) =>
  assembly.stacks
    .filter(({ template }) => template.Resources)
    .map(({ id }) => id)
    .sort();

it("a cluster keeps all its stacks when `platform` and `images` are taken out", () => {
  expect(stacksOf(small)).toEqual(stacksOf(production));
});

it("`platform: {}` leaves a stack that the CDK does not delete, and nothing is deprecated", async () => {
  vi.stubEnv("JSII_DEPRECATED", "fail");
  const empty = await synthesize({ ...attach.config, platform: Platform.parse({}) });
  expect(stacksOf(empty)).toEqual(["Automation", "Platform"]);
});

it("every function in the VPC is invoked each day, so Lambda never makes it inactive", async () => {
  const { ofType } = production;
  const targets = ofType("Events::Rule")
    .filter(({ Properties }) => /^rate\((\d+ minutes?|1 day)\)/.test(Properties.ScheduleExpression))
    .flatMap(({ Properties }) => Properties.Targets);
  const sources = ofType("Lambda::EventSourceMapping").map(({ Properties }) => Properties);
  for (const { arn, Properties } of ofType("Lambda::Function")) {
    if (!Properties.VpcConfig) continue;
    const source = sources.find(({ FunctionName }) => FunctionName === Properties.FunctionName);
    expect(
      targets.filter(({ Arn }) => [arn, source.EventSourceArn].includes(Arn)),
      arn,
    ).toHaveLength(1);
  }
  const { Input } = targets.find(({ Arn }) => Arn.endsWith("-drain-client"));
  const handler = queueHandler(() => expect.unreachable());
  expect(await handler(JSON.parse(Input), {})).toEqual({ batchItemFailures: [] });
});

it("the statements of the bus's policy are written one after the other", () => {
  const { Resources } = production.assembly.getStackArtifact("Automation").template;
  const ids = production.ofType("Events::EventBusPolicy").map(({ id }) => id);
  expect(ids).toHaveLength(4);
  expect(ids.slice(1).flatMap((id) => Resources[id].DependsOn)).toEqual(ids.slice(0, -1));
});

it.each(["Servers", "Pools", "Images"])(
  "%s is refused until drover software has run, by a parameter that has to exist",
  (id) => {
    const { Rules, Parameters, Outputs } = ISOLATED.assembly.getStackArtifact(id).template;
    expect(Parameters[Outputs.SoftwareCopiedTo.Value.Ref]).toEqual({
      Type: "AWS::SSM::Parameter::Value<String>",
      Default: expect.stringContaining("/run-drover-software-first/"),
    });
    expect(Object.keys(Rules)).toEqual(["CheckBootstrapVersion"]);
  },
);

it("no template has Fn::GetStackOutput inside Fn::Base64, which CloudFormation does not support", () => {
  const encoded: string[] = [];
  JSON.stringify(
    production.assembly.stacks.map(({ template }) => template),
    (key, value) => {
      if (key === "Fn::Base64") encoded.push(JSON.stringify(value));
      return value;
    },
  );
  expect(encoded).not.toHaveLength(0);
  expect(encoded.filter((text) => text.includes("Fn::GetStackOutput"))).toEqual([]);
});

it("a replacement counts as soon as its launch hook is completed", () => {
  const waits = EXAMPLES.small
    .ofType("AutoScaling::AutoScalingGroup")
    .map(({ Properties }) => Properties.HealthCheckGracePeriod + Properties.DefaultInstanceWarmup);
  expect(waits).toEqual([0, 0]);
});
