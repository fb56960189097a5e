import { Match } from "aws-cdk-lib/assertions";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { parseConfig } from "../../../core/contracts/config/index.ts";
import { missingSettings } from "../../../infra/missing-settings.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { allowed, config, synthesizeQuiet } from "./sample-stack.ts";

const fixture = (name) => readConfigFile(`${REPOSITORY}/test/fixtures/${name}.yaml`);

it("another Vault: rotate-tokens alone reads its login, and reaches its port", async () => {
  const { template, assembly } = await synthesizeQuiet(fixture("ca-and-another-vault"));
  expect(JSON.stringify(allowed(template, "rotate-tokens"))).toContain("edge/drover-rotate");
  expect(JSON.stringify(allowed(template, "drain-client"))).not.toContain("edge/");
  template.hasResourceProperties("AWS::EC2::SecurityGroup", {
    SecurityGroupEgress: Match.arrayWith([Match.objectLike({ FromPort: 8300 })]),
  });
  expect(assembly.stacks[0].messages).toContainEqual(
    expect.objectContaining({
      level: "warning",
      entry: expect.objectContaining({ data: expect.stringContaining("replay.principals") }),
    }),
  );
});

it("the warnings about missing settings end when their lines are added", () => {
  const old = fixture("external-nodes-without-networks");
  const warnings = missingSettings(old);
  expect([...warnings.keys()]).toEqual([
    "externalNodes.networks",
    "replay.principals",
    "runbooks.principals",
  ]);
  const [networks, replay, runbooks] = warnings.values().map((text) => parse(text.split("\n")[1]));
  const added = {
    ...old,
    ...replay,
    ...runbooks,
    externalNodes: { ...old.externalNodes, ...networks },
  };
  expect(missingSettings(parseConfig(added, "added")).size).toBe(0);
  expect(missingSettings(config).size).toBe(0);
});
