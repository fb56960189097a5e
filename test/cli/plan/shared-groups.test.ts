// Two deployments complete the same terminate hook, even in the mode observe, so each scale-in would kill its tasks.
import { CloudFormationClient } from "@aws-sdk/client-cloudformation";
import { strToU8, zipSync } from "fflate";
import { expect, it, vi } from "vitest";
import { readDeployed } from "../../../cli/plan/deployed.ts";
import { makePlan } from "../../../cli/plan/plan.ts";
import { testConfig } from "../../helpers/samples.ts";

const fail = (name: string, message = name) =>
  Promise.reject(Object.assign(new Error(message), { name }));

/** What `drover plan` says about a file's groups, in an account with these deployments. No request leaves the process. */
async function sharingOf(config, ...deployed) {
  const named = (text = "") => deployed.find(({ name }) => text.startsWith(`${name}-`));
  const stackOf = ({ name }) => ({
    ...{ StackName: `${name}-automation`, StackId: name, StackStatus: "UPDATE_COMPLETE" },
    Description: "Drover: joins, drains and heals",
  });
  const answers = {
    DescribeStacks: ({ StackName }) =>
      StackName && !named(StackName)
        ? fail("ValidationError", "does not exist")
        : { Stacks: (StackName ? [named(StackName)] : deployed).map(stackOf) },
    GetTemplate: () => ({ TemplateBody: "Resources: {}" }),
    GetFunction: ({ FunctionName }) => ({ Code: { Location: `code:${FunctionName}` } }),
    GetObject: () => fail("NoSuchKey"),
  };
  vi.spyOn(Object.getPrototypeOf(CloudFormationClient.prototype), "send").mockImplementation(
    async (call) => answers[call.constructor.name.replace("Command", "")]?.(call.input) ?? {},
  );
  vi.spyOn(globalThis, "fetch").mockImplementation(async (url) => {
    const found = named(String(url).replace("code:", ""));
    if (found.isUnreadable) return new Response("", { status: 500 });
    return new Response(zipSync({ "drover.json": strToU8(JSON.stringify(found)) }));
  });
  const stacks = [{ id: "Automation", name: `${config.name}-automation`, resources: {} }];
  const found = await readDeployed({ config, table: () => fail("AccessDenied") }, stacks);
  const { changes } = makePlan({ ...found, stacks: [] }, { config, stacks: [] });
  return changes
    .filter(({ path }) => path === "groups")
    .map(({ verdict, edit }) => [verdict, edit]);
}

const file = (name: string, ...groups: object[]) => testConfig({ name, groups });
const trial = (...groups: object[]) => ({ ...file("trial", ...groups), mode: "observe" });
const [CLIENTS, STAGING] = [{ name: "clients" }, { name: "staging" }];
const LIVE = file("live", CLIENTS);

it.each([
  ["a new deployment on the same group", trial(CLIENTS), [LIVE]],
  ["a prefix that selects the other's group", trial({ prefix: "client" }), [LIVE]],
  ["a group that the other's prefix selects", trial(CLIENTS), [file("live", { prefix: "client" })]],
  ["an existing deployment that adds the group", trial(STAGING, CLIENTS), [LIVE, trial(STAGING)]],
])("%s needs a confirmation", async (_, wanted, deployed) => {
  expect(await sharingOf(wanted, ...deployed)).toEqual([["confirm", "shared with live"]]);
});

it.each([
  ["another cluster's group", trial(STAGING), [LIVE]],
  ["a group that was confirmed in an earlier deployment", trial(CLIENTS), [LIVE, trial(CLIENTS)]],
  ["a neighbour that can't be read", trial(CLIENTS), [{ ...LIVE, isUnreadable: true }]],
])("%s needs no confirmation", async (_, wanted, deployed) => {
  expect(await sharingOf(wanted, ...deployed)).toEqual([]);
});
