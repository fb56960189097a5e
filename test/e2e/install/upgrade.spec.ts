// Follows the steps and "Roll back" of docs/tasks/upgrade-drover.md in MiniStack, with the packages of both releases.
import { mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { lastRelease } from "../../upgrade/releases.ts";
import { itemsOfTests } from "../../upgrade/written-items.ts";
import { itFollowsTheChangelog } from "./changelog.ts";
import { createCluster, startOwnCluster } from "./first-deployment.ts";
import { fromManual } from "./kept-volume.ts";
import {
  definitionsOf,
  markResources,
  readResources,
  retainedNames,
  statefulOf,
} from "./stateful-resources.ts";
import {
  expectDamageNamed,
  expectItemsRead,
  storeItems,
  sweepAs,
  trigger,
} from "./stored-items.ts";
import { USER_PATH as PATH } from "./tarball.ts";
import { openAccount } from "./trial.ts";
import { deployOver, inProject, installReleases } from "./two-releases.ts";

/** MiniStack boots no machine, so today's functions write their items in these scenarios: files, and parts of titles. */
const WRITING_TESTS = {
  "scenarios/kept-standby": "no downtime in a roll|and the run says so|what it can't promise",
  "scenarios/roll-has-a-way-back": "crashes late, in a pool .?of one node|stays cordoned until",
  "scenarios/kept-volume-is-watched": "is healed once|a full volume is in the diagnosis",
  "scenarios/setup-script": "stops a roll with its words",
  "scenarios/kept-handover":
    "if it was seen empty|is left behind without proof|the owner reads its error",
  "scenarios/failed-roll-is-reported": "the owner is paged until the group launches",
  "scenarios/cause-of-ten-incidents": "a bad image, created",
  "scenarios/shared-node-id": "both instances are a problem",
  "scenarios/zone-returns": "a suspension that Drover finds",
  "run-runbook/roll-good-image": "its registry is away for a minute as it moves",
  "servers/protection": "an owner's protection stays",
  "sweep/groups-and-hooks": "while it lacks its terminate hook",
  "heal-node/reboot": "a hung host returns with its data",
  "scenarios/trial-keeps-nodes": "fallbacks that return after the trial",
  "scenarios/trial-needs-work": "says that its image is untried",
  "scenarios/trial-of-unhealthy-instances": "has found three new instances unhealthy",
  "scenarios/roll-names-a-job-setting": "default migrate block",
  "scenarios/others-act-on-a-node": "plan rejection tracker",
  "sweep/shared-names": "a shared name sends one mail",
};
/** A field from each of those files, which shows that its titles still match. */
const WRITTEN_FIELDS = [
  "standby",
  "isFallback",
  "failedSince",
  "failingSetups",
  "seenEmptyAt",
  "failedLaunches",
  "failedJoins",
  "sharedNodes",
  "zoneRebalancingSuspendedAt",
  "isRetried",
  "isReleased",
  "groupsWithoutHook",
  "hadJoined",
  "reboot",
  "keeping",
  "untried",
  "unhealthy",
  "isExplainedByJob",
  "hasRejectedPlans",
  "sharedNames",
];

const root = mkdtempSync(join(tmpdir(), "drover upgrade-"));
let releases: object[];
beforeAll(async () => {
  releases = await installReleases(root);
});
afterAll(() => rm(root, { recursive: true }));

it("a cluster with a kept volume is upgraded, rolled back, and upgraded again", async (test) => {
  const project = join(root, "created");
  const env = await openAccount(test, project, PATH);
  const [last, current] = releases.map((release) => inProject(release, project, env));
  const written = itemsOfTests(current.source, WRITING_TESTS);
  const text = JSON.stringify(written);
  expect(WRITTEN_FIELDS.filter((field) => !text.includes(`"${field}":`))).toEqual([]);

  await createCluster(last, project, (config) => {
    config.cluster.pools.push(...parse(fromManual("pools:", last.source)).cluster.pools);
  });
  const created = await readResources();
  const table = created.find(({ Type }) => Type === "AWS::DynamoDB::Table").physicalId;
  await markResources(created);
  const original = await statefulOf(created);
  expect(new Set(original.map(({ Type }) => Type.split("::")[2]))).toEqual(
    new Set(["Volume", "Table", "Topic", "Subscription", "Queue", "EventBus", "Bucket", "Key"]),
  );
  async function switchRelease(from, to, items) {
    await sweepAs(from, table);
    await expectItemsRead(to, items);
    await expectDamageNamed(to, table);
    await deployOver(from, to);
    // The schedule of run-runbook would only meet the stored runs by chance.
    await trigger("run-runbook");
    await sweepAs(to, table);
    const resources = await readResources();
    const stateful = await statefulOf(resources);
    for (const before of original)
      expect(stateful.find(({ id }) => id === before.id)).toEqual(before);
    await expectItemsRead(to, items);
    return resources;
  }

  const olderItems = await storeItems(table, lastRelease().read("items"));
  const upgraded = await switchRelease(last, current, olderItems);

  const newerItems = await storeItems(table, written);
  // The first deployment of a rollback is the newer release's, with the backup of the file.
  await current.drover("deploy --yes");
  const rolledBack = await switchRelease(current, last, newerItems);
  expect(definitionsOf(rolledBack)).toEqual(definitionsOf(created));
  expect(retainedNames(upgraded, rolledBack)).toEqual([]);

  const upgradedAgain = await switchRelease(last, current, newerItems);
  expect(definitionsOf(upgradedAgain)).toEqual(definitionsOf(upgraded));
});

it("an attached cluster is upgraded, gets the new settings, and is rolled back", async (test) => {
  const project = join(root, "attached");
  const account = await openAccount(test, project, PATH);
  const { cluster, instance, endpoints, init } = await startOwnCluster(project);
  const env = { ...account, ...endpoints };
  const [last, current] = releases.map((release) => inProject(release, project, env));
  await last.drover(init);
  const file = join(project, "drover.yaml");
  const backup = {
    ...parse(readFileSync(file, "utf8")),
    mode: "act",
    functions: { environment: endpoints },
  };
  writeFileSync(file, stringify(backup));
  await last.drover("deploy --yes");
  const created = await readResources();
  const table = created.find(({ Type }) => Type === "AWS::DynamoDB::Table").physicalId;
  await markResources(created);
  const original = await statefulOf(created);
  const isEligible = () =>
    [...cluster.nomad.state.nodes.values()].find(({ name }) => name === instance).eligible;
  async function switchDuringCordon(from, to) {
    await from.drover(`run cordon-nodes ${instance} --reason switch --follow`);
    await deployOver(from, to);
    expect(await sweepAs(to, table)).toMatchObject({ unread: [] });
    expect(isEligible()).toBe(false);
    await to.drover(`run release-nodes ${instance} --reason switch --follow`);
    expect(isEligible()).toBe(true);
    const resources = await readResources();
    expect(await statefulOf(resources)).toEqual(expect.arrayContaining(original));
    return resources;
  }

  const upgraded = await switchDuringCordon(last, current);

  const [{ name: _, ...group }] = backup.groups;
  const heal = { ...group.heal, enabled: true, reboot: true };
  const groups = [{ ...group, prefix: "clients-", keepTerminateHook: true, heal }];
  writeFileSync(file, stringify({ ...backup, groups }));
  await current.drover("deploy --yes");
  const clients = cluster.aws.autoScaling.group("clients-v1");
  const hooks = () => [...clients.hooks.keys()];
  clients.hooks.clear();
  await sweepAs(current, table);
  await expect.poll(hooks).toEqual(["drover-terminate"]);

  writeFileSync(file, stringify(backup));
  await current.drover("deploy --yes");
  const rolledBack = await switchDuringCordon(current, last);
  expect(definitionsOf(rolledBack)).toEqual(definitionsOf(created));
  expect(retainedNames(upgraded, rolledBack)).toEqual([]);
  expect(hooks()).toEqual(["drover-terminate"]);
});

itFollowsTheChangelog(root, () => releases);
