import { expect, it } from "vitest";
import { ROTATIONS_PARTITION } from "../../../core/contracts/stored/table.ts";
import { formatVersionsTag, VERSIONS_TAG } from "../../../core/contracts/versions.ts";
import { Account, POOL, SERVERS } from "./account.ts";

const NEW = { consul: "2.1.0", vault: "2.1.0", nomad: "2.1.1" };
const UP_TO_SERVERS = ["Foundation", "Automation", "Servers"];
const failure = (text: string) => ({ code: 1, stderr: expect.stringContaining(text) });

async function beforeUpgrade() {
  const account = await Account.deployed();
  account.nomad.registerJob({ id: "web", count: 2 });
  account.choose(NEW);
  return account;
}

/** @returns also what was done, without the snapshots that follow each new server. */
async function deploy(account: Account) {
  account.done.length = 0;
  const result = await account.drover("deploy", "--roll");
  return {
    ...result,
    done: account.done.filter((each, index) => index === 0 || each !== "snapshot"),
  };
}

function expectUpgraded({ aws, nomad, killed, servers }: Account) {
  const ids = [SERVERS, POOL].flatMap((group) => [...aws.autoScaling.group(group).members.keys()]);
  expect(ids.map((id) => aws.ec2.get(id).tags[VERSIONS_TAG])).toEqual(
    Array(5).fill(formatVersionsTag(NEW)),
  );
  expect([nomad.serving("web").length, killed, servers.lostByDrover]).toEqual([2, [], []]);
}

it("deploy --roll stops at a failed roll, and the next attempt takes a snapshot, rolls the servers, and then the pool", async () => {
  const account = await beforeUpgrade();
  account.servers.broken = ["consul", "vault", "nomad"];
  expect(await deploy(account)).toMatchObject({
    ...failure("you can run the command again"),
    done: ["snapshot", ...UP_TO_SERVERS, "roll stopped"],
  });

  account.servers.broken = [];
  expect(await deploy(account)).toMatchObject({
    code: 0,
    done: ["snapshot", ...UP_TO_SERVERS, "roll done", "Pools", "roll done"],
  });
  expectUpgraded(account);
  expect(await deploy(account)).toMatchObject({ code: 0, done: [...UP_TO_SERVERS, "Pools"] });
});

it("without --roll only new servers get the versions, however often it runs, until deploy --roll ends the upgrade", async () => {
  const account = await beforeUpgrade();
  const launchedBy = (group) => account.aws.autoScaling.group(group).template.tags?.[VERSIONS_TAG];
  const ofPool = launchedBy(POOL);
  for (const _ of ["first", "again"]) {
    expect(await account.drover("deploy")).toMatchObject({
      code: 0,
      stdout: expect.stringContaining(
        `These groups still need a roll: ${SERVERS}, and then ${POOL}.`,
      ),
    });
    expect([SERVERS, POOL].map(launchedBy)).toEqual([formatVersionsTag(NEW), ofPool]);
    expect(account.bucket.record.last).toMatchObject({ isFinished: false, remaining: ["Pools"] });
  }
  expect(await account.drover("plan", "--detailed-exitcode")).toMatchObject({ code: 2 });
  expect(await deploy(account)).toMatchObject({
    code: 0,
    done: ["snapshot", ...UP_TO_SERVERS, "roll done", "Pools", "roll done"],
  });
  expectUpgraded(account);
  expect(await account.drover("plan", "--detailed-exitcode")).toMatchObject({ code: 0 });
});

it.each([["deploy"], ["destroy", "--confirm", "local"], ["restore", "--replace-servers"]])(
  "%s changes nothing under another command's lease, until that is broken",
  async (...args) => {
    const account = await Account.deployed();
    const [since, expiresAt] = [new Date(), new Date(Date.now() + 3_600_000)];
    const lease = { id: "1a2b", holder: "a pipeline", command: "deploy", since, expiresAt };
    account.bucket.text = JSON.stringify({ lease });
    expect(await account.drover(...args)).toMatchObject(failure("drover unlock 1a2b"));
    expect(account.done).toEqual([]);
    expect(await account.drover("unlock", "1a2b")).toMatchObject({ code: 0 });
    expect(await account.drover("deploy")).toMatchObject({ code: 0 });
  },
);

it("deploy stops before the next stack when its lease is broken", async () => {
  const account = await Account.deployed();
  account.onDeployed = () => Object.assign(account.bucket, { text: undefined });
  expect(await account.drover("deploy")).toMatchObject(failure("has lost its lease"));
  expect(account.done).toEqual(["Foundation"]);
});

it("deploy --roll ends if run-runbook fails during a roll, and the next attempt follows that roll", async () => {
  const account = await beforeUpgrade();
  const { faults } = account.aws;
  account.clock.in(300, () => faults.deny("dynamodb:PutItem"));
  expect(await deploy(account)).toMatchObject({
    ...failure("run-runbook has made no progress on run roll-group-"),
    done: ["snapshot", ...UP_TO_SERVERS],
  });

  faults.heal();
  expect(await deploy(account)).toMatchObject({
    code: 0,
    done: [...UP_TO_SERVERS, "roll done", "Pools", "roll done"],
  });
  expectUpgraded(account);
});

it("a run is followed to its end although the first delivery of its request fails", async () => {
  const account = await Account.deployed();
  const { faults } = account.aws;
  faults.breakDown("dynamodb:PutItem");
  account.clock.in(20, () => faults.heal());
  const flags = ["--instances", "all", "--reason", "a test", "--follow"];
  expect(await account.drover("run", "roll-group", POOL, ...flags)).toMatchObject({ code: 0 });
  expect(account.done).toContain("roll done");
});

it("no command waits for ever for functions that have died", async () => {
  const account = await beforeUpgrade();
  account.clock.in(0.5, () => void account.stop());
  expect(
    await account.drover("run", "roll-group", POOL, "--instances", "all", "--dry-run"),
  ).toMatchObject(failure("run-runbook has made no progress"));
  expect(await deploy(account)).toMatchObject(failure("Drover has not picked up"));
  account.table.put({
    pk: ROTATIONS_PARTITION,
    sk: "token",
    name: "token",
    kind: "vault-token",
    version: 1,
  });
  expect(await account.drover("rotate", "token", "--follow")).toMatchObject(
    failure("rotate-tokens has made no progress"),
  );
});

it("deploy changes nothing while a stack is in progress", async () => {
  const account = await beforeUpgrade();
  account.statuses["local-pools"] = "UPDATE_IN_PROGRESS";
  expect(await deploy(account)).toMatchObject({
    ...failure("Pools is in UPDATE_IN_PROGRESS"),
    done: [],
  });
  expect(await account.drover("deploy", "--dry-run")).toMatchObject({ code: 0 });
  // A change set that nobody has executed leaves this state for good.
  account.statuses["local-pools"] = "REVIEW_IN_PROGRESS";
  expect(await account.drover("deploy")).toMatchObject({ code: 0 });
});
