// A setting is as risky in a new team or pool as in an existing one.
import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { makePlan } from "../../../cli/plan/plan.ts";
import { checkWritten } from "../../../core/contracts/config/file.ts";
import { testConfig } from "../../helpers/samples.ts";
import { set, shop } from "./shop.ts";

const EXAMPLE = readFileSync(new URL("../../../examples/production.yaml", import.meta.url), "utf8");
const OIDC = {
  issuer: "https://acme.okta.com",
  clientId: "abc",
  clientSecretName: "production/oidc",
};

/** The plan for an edit of examples/production.yaml, which has `vaultLock: compliance`. */
function planOf(edit, prepare = (_file) => {}) {
  const [before, after] = [0, 1].map(() => JSON.parse(JSON.stringify(parse(EXAMPLE))));
  prepare(before);
  prepare(after);
  edit(after);
  const [old, wanted] = [before, after].map((each) => checkWritten(each, "drover.yaml", "."));
  return compare(old, wanted);
}

function compare(before, after) {
  return makePlan({ config: before, stacks: [], facts: {} }, { config: after, stacks: [] });
}

const withTeam = ({ cluster }) => {
  cluster.logins = { oidc: OIDC, teams: [{ name: "shop", groups: ["shop"] }] };
};

it("an existing team gets createHostVolumes", () => {
  const edit = ({ cluster }) => Object.assign(cluster.logins.teams[0], { createHostVolumes: true });
  expect(planOf(edit, withTeam).verdict).toBe("warning");
});

it("a new team has createHostVolumes", () => {
  const team = { name: "data", groups: ["data"], createHostVolumes: true };
  const { verdict, changes } = planOf(({ cluster }) => cluster.logins.teams.push(team), withTeam);
  expect(verdict).toBe("warning");
  expect(JSON.stringify(changes)).toMatch(/displace/);
});

it("an existing volume gets ten years of locked backups", () => {
  const edit = ({ cluster }) => Object.assign(cluster.pools[3].volumes[0], { backupDays: 3_650 });
  expect(planOf(edit).verdict).toBe("confirm");
});

it("a new pool has ten years of locked backups", () => {
  const volumes = [
    { name: "ledger", gigabytes: 2_000, keep: true, backupHours: 1, backupDays: 3_650 },
  ];
  const edit = ({ cluster }) =>
    cluster.pools.push({ ...cluster.pools[3], name: "ledger", volumes });
  expect(planOf(edit).verdict).toBe("confirm");
});

it("the first team has createHostVolumes", () => {
  const teams = [{ name: "data", groups: ["data"], createHostVolumes: true }];
  const { changes } = compare(shop(), shop(set({ "cluster.logins": { oidc: OIDC, teams } })));
  expect(changes).toMatchObject([
    { path: "cluster.logins", verdict: "warning", effect: expect.stringContaining("displace") },
  ]);
});

it.each([
  ["second", (volumes) => volumes.push({ ...volumes[0], name: "ledger", backupDays: 3_650 })],
  ["restored", ([volume]) => Object.assign(volume, { fromSnapshot: "snap-1", backupDays: 3_650 })],
])("a %s volume has ten years of locked backups", (_, edit) => {
  expect(planOf(({ cluster }) => edit(cluster.pools[3].volumes)).changes[0]).toMatchObject({
    verdict: "confirm",
    effect: expect.stringContaining("for 3650 days"),
  });
});

const POOL = { instanceTypes: ["m7g.large"], minSize: 1, maxSize: 1 };
const withPool = (fields) => shop(set({ "cluster.pools.more": { ...POOL, ...fields } }));
const LEAVE_DATA = { disruption: { rules: [{ job: "*", leaveData: true }] } };

it.each([
  [{ docker: { privileged: true } }, "warning"],
  [{ policyArns: ["arn:aws:iam::aws:policy/ReadOnlyAccess"] }, "warning"],
  [{ securityGroupIds: ["sg-1"] }, "warning"],
  [{ setup: { script: "#!/bin/sh\ntrue" } }, "warning"],
  [{ image: { parameter: "/images/base", owners: ["123456789012"] } }, "warning"],
  [{ join: { drivers: ["docker", "podman"] } }, "warning"],
  [{ drain: { ignoreSystemJobs: true } }, "warning"],
  [{ disruption: { rules: [{ job: "*", mayBeDown: true }] } }, "warning"],
  [{ patching: { maxAgeDays: 21 } }, "warning"],
  [{ scaling: {} }, "warning"],
  [LEAVE_DATA, "confirm"],
  [{ meta: { tier: "web" } }, "safe"],
])("%j is %s in an existing pool and in a new one, which needs no roll", (fields, verdict) => {
  expect(compare(withPool({}), withPool(fields)).verdict).toBe(verdict);
  expect(compare(shop(), withPool(fields)).changes).toMatchObject([
    {
      path: "cluster.pools.more",
      verdict,
      effect: expect.not.stringMatching(/--roll|need a roll/),
    },
  ]);
});

it.each([
  { volumeGigabytes: 20 },
  { spotPercent: 100 },
  { nodePool: "default" },
  { nomadDatacenter: "fra" },
  { zone: "a", volumes: [{ name: "orders", gigabytes: 1, keep: true }] },
])("%j only puts existing machines at risk, and is safe in a new pool", (fields) => {
  expect(compare(withPool({}), withPool(fields)).verdict).not.toBe("safe");
  expect(compare(shop(), withPool(fields)).verdict).toBe("safe");
});

it("a new site needs a confirmation if it gives up local data", () => {
  const verdictOf = (fields) => {
    const sites = [{ name: "office", cidr: "192.168.0.0/24", ...fields }];
    return compare(shop(), shop(set({ "platform.sites": sites }))).verdict;
  };
  expect([{}, LEAVE_DATA].map(verdictOf)).toEqual(["safe", "confirm"]);
});

it("a new group of an attached cluster needs a confirmation if it gives up local data", () => {
  const withGroups = (...more) => testConfig({ groups: [{ name: "blue" }, ...more] });
  const verdictOf = (fields) =>
    compare(withGroups(), withGroups({ name: "green", ...fields })).verdict;
  expect([{}, LEAVE_DATA].map(verdictOf)).toEqual(["warning", "confirm"]);
});
