import { expect, it } from "vitest";
import { Account } from "./account.ts";

/** A newer commit has cancelled a pipeline, and CloudFormation needs two more minutes for its stack. */
async function afterCancelledPipeline() {
  const account = await Account.deployed();
  account.statuses["local-automation"] = "UPDATE_IN_PROGRESS";
  account.clock.in(120, () => {
    account.statuses["local-automation"] = "UPDATE_COMPLETE";
  });
  return account;
}

it("a deployment waits for a busy stack, and then gets through", async () => {
  const account = await afterCancelledPipeline();
  const { code, stderr } = await account.drover("deploy", "--yes", "--lock-timeout", "10m");
  expect(code, stderr).toBe(0);
  expect(stderr.match(/Waiting to plan again/g)).toHaveLength(1);
  expect(account.done).toContain("Pools");
});

it.each([
  [[], "--lock-timeout"],
  [["--lock-timeout", "1m"], "UPDATE_IN_PROGRESS"],
  [["--lock-timeout", "soon"], "must be a duration"],
])("with %j it changes nothing", async (flags, message) => {
  const account = await afterCancelledPipeline();
  const { code, stderr } = await account.drover("deploy", "--yes", ...flags);
  expect([code, stderr, account.done]).toEqual([1, expect.stringContaining(message), []]);
});

it("a deployment waits for a lease, and plans with what the holder has left", async () => {
  const account = await Account.deployed();
  const lease = { id: "1", holder: "a colleague", command: "deploy", since: new Date() };
  const expiresAt = new Date(Date.now() + 86_400_000);
  account.bucket.text = JSON.stringify({ lease: { ...lease, expiresAt } });
  account.clock.in(60, () => {
    account.aws.autoScaling.updateGroup("local-default", { max: 9, desired: 6 });
    account.bucket.text = "{}";
  });
  const { code, stderr } = await account.drover("deploy", "--yes", "--lock-timeout", "10m");
  expect(stderr).toMatch(
    /Waiting .* locked .* a colleague.*--confirm cluster.pools.default.maxSize/s,
  );
  expect([code, account.done]).toEqual([1, []]);
});
