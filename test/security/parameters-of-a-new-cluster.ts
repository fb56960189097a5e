// infra/policies/aws-introductions.json, with the path of a new cluster put in.
import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { allow, decide } from "./iam.ts";

const text = readFileSync("infra/policies/aws-introductions.json", "utf8");
const { Statement } = JSON.parse(text.replaceAll("/drover/nodes", "/drover/small/nodes"));
const developer = { role: "developer", statements: [allow("ssm:*")] };

it.each([
  ["ssm:GetParametersByPath", "/drover/small/nodes"],
  // Whoever may read a path may read all below it, and the functions trust that CA.
  ["ssm:GetParametersByPath", "/drover/small"],
  ["ssm:GetParametersByPath", "/drover/small/"],
  ["ssm:PutParameter", "/drover/small/ca.pem"],
])("denies others %s on %s", async (action, name) => {
  const arn = `arn:aws:ssm:eu-central-1:123456789012:parameter${name}`;
  expect(await decide(developer, action, arn, {}, Statement)).toBe("denied");
});
