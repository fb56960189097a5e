import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { CloudFormation } from "@aws-sdk/client-cloudformation";
import { CloudWatchLogs } from "@aws-sdk/client-cloudwatch-logs";
import { App, CfnResource, DefaultStackSynthesizer, Stack } from "aws-cdk-lib";
import { afterAll, expect, it } from "vitest";
import { readStacks } from "../../../cli/deploy/assembly.ts";
import { importResources } from "../../../cli/deploy/stacks.ts";
import { withToolkit } from "../../../cli/toolkit.ts";
import { openAccount } from "../install/trial.ts";
import { ACCOUNT as account, REGION as region } from "../machinery/processes.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-toolkit-"));
afterAll(() => rmSync(folder, { recursive: true }));

it("a template of over 50 KiB is imported with a company's bootstrap stack", async (test) => {
  await openAccount(test, join(folder, "account"), process.env.PATH);
  const config = { name: "shop", account, region, bootstrapQualifier: "acme" };
  const app = new App({ outdir: join(folder, "out") });
  const scope = new Stack(app, "Automation", {
    stackName: "shop-automation",
    env: { account, region },
    synthesizer: new DefaultStackSynthesizer({ qualifier: "acme" }),
  });
  const identifier = { LogGroupName: "retained" };
  new CfnResource(scope, "Logs", {
    type: "AWS::Logs::LogGroup",
    properties: identifier,
  }).addMetadata("Padding", "x".repeat(52_000));
  const [stack] = readStacks(app.synth().directory, config);
  await new CloudWatchLogs({}).createLogGroup({ logGroupName: "retained" });

  await withToolkit("unused.yaml", async (toolkit) => {
    const flags = [
      "--qualifier",
      "acme",
      "--toolkit-stack-name",
      "Company",
      "--app",
      stack.assembly,
    ];
    expect(
      await toolkit.run(["bootstrap", `aws://${account}/${region}`, ...flags], { isQuiet: true }),
    ).toBe(0);
    await importResources({ config, toolkit, yes: true }, stack, [
      { logicalId: "Logs", identifier },
    ]);
  });
  const { StackResources } = await new CloudFormation({}).describeStackResources({
    StackName: stack.name,
  });
  expect(StackResources.map(({ PhysicalResourceId }) => PhysicalResourceId)).toContain("retained");
});
