// What `drover deploy --yes` does not go ahead with, and what it records then.
import { readFileSync, writeFileSync } from "node:fs";
import { describe, expect, it, vi } from "vitest";
import { Account } from "./account.ts";

async function deployedAccount() {
  const account = await Account.deployed();
  expect((await account.drover("deploy", "--yes")).code).toBe(0);
  account.done.length = 0;
  return account;
}

function editPool(fieldsOf: (file) => object): void {
  const path = process.env.DROVER_CONFIG_FILE;
  const file = JSON.parse(readFileSync(path, "utf8"));
  Object.assign(file.cluster.pools[0], fieldsOf(file));
  writeFileSync(path, JSON.stringify(file));
}

it.each([
  ["can read the deployment", true, "--confirm cluster.pools."],
  ["can't read the deployment", false, "--confirm deployment"],
])("--yes confirms no loss of an instance if the command %s", async (_, mayRead, flag) => {
  const account = await deployedAccount();
  // The policy of a runner's S3 endpoint excludes Lambda's buckets, which have the deployed configuration.
  if (!mayRead) vi.mocked(fetch).mockImplementation(async () => new Response("", { status: 403 }));
  editPool(() => ({ minSize: 1, maxSize: 1 }));
  const { code, stderr } = await account.drover("deploy", "--yes");
  expect([code, account.done]).toEqual([1, []]);
  expect(stderr.replace(/\s+/g, " ")).toContain(flag);
});

describe("the record that drover status prints", () => {
  it("stays finished after a refusal before the first stack", async () => {
    const account = await deployedAccount();
    editPool((file) => ({ image: { parameter: "/images/misspelt", owners: [file.account] } }));
    const { stderr } = await account.drover("deploy", "--yes");
    expect([stderr, account.done]).toEqual([expect.stringContaining("/images/misspelt"), []]);
    expect(account.bucket.record.last.isFinished).toBe(true);
  });

  it("is unfinished after a failure that follows the first stack", async () => {
    const account = await deployedAccount();
    account.onDeployed = () => {
      account.statuses["local-servers"] = "UPDATE_IN_PROGRESS";
    };
    expect((await account.drover("deploy", "--yes")).code).toBe(1);
    expect([account.done, account.bucket.record.last.isFinished]).toEqual([["Foundation"], false]);
  });
});
