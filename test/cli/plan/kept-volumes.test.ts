// Verdicts for edits around kept volumes. `safe` means that no service and no data is at risk.

import { describe, expect, it } from "vitest";
import { makePlan } from "../../../cli/plan/plan.ts";
import { checkWritten } from "../../../core/contracts/config/file.ts";
import { allKeptVolumes } from "../../../core/contracts/config/volumes.ts";
import { set, shop, withKept } from "./shop.ts";

const SIZE = { instanceTypes: ["m7g.large"], minSize: 1, maxSize: 1 };
const WEB = { name: "default", ...SIZE, maxSize: 6, docker: { hostPaths: true } };
/** The recipe of database.md for a Docker job with a host path: only the `meta` ties the job to this pool. */
const MAIL = {
  ...{ name: "mail", nodePool: "default", zone: "a", ...SIZE },
  ...{ docker: { hostPaths: true }, meta: { role: "mail" } },
  volumes: [{ name: "mail", gigabytes: 50, keep: true, path: "/srv/mail" }],
};

function configOf(pools: object[]) {
  const cluster = { network: {}, servers: { count: 1 }, pools };
  const file = { name: "shop", account: "111111111111", region: "eu-central-1", cluster };
  return checkWritten({ ...file, alarms: { emails: ["operations@shop.test"] } }, "the file", ".");
}

function planOf(before: object[], after: object[]) {
  const facts = { keptVolumes: [] };
  return makePlan(
    { config: configOf(before), stacks: [], facts },
    { config: configOf(after), stacks: [] },
  );
}

const copyOfMail = (name: string) => ({
  ...{ ...MAIL, name: "mail-2", zone: "b" },
  volumes: [{ ...MAIL.volumes[0], name }],
});

describe("another pool starts to fit a job that has a kept host path", () => {
  it("a copy of the pool with the same volume name needs a confirmation", () => {
    expect(planOf([WEB, MAIL], [WEB, MAIL, copyOfMail("mail")]).verdict).toBe("confirm");
  });

  it("an unrelated meta is safe", () => {
    expect(planOf([WEB, MAIL], [{ ...WEB, meta: { tier: "web" } }, MAIL]).verdict).toBe("safe");
  });

  it("a copy with another volume name, but the same path and meta, needs one too", () => {
    expect(planOf([WEB, MAIL], [WEB, MAIL, copyOfMail("mail-2")]).verdict).toBe("confirm");
  });

  it("the kept pool's meta on a pool with host paths is not safe", () => {
    expect(planOf([WEB, MAIL], [{ ...WEB, meta: MAIL.meta }, MAIL]).verdict).not.toBe("safe");
  });
});

it("a rule that switches off service-down for every job of the node pool is not safe", () => {
  const disruption = { rules: [{ job: "*", mayBeDown: true }] };
  expect(planOf([WEB, MAIL], [{ ...WEB, disruption }, MAIL]).verdict).not.toBe("safe");
});

it("host paths in another pool of the node pool need a confirmation, and elsewhere they don't", () => {
  const plain = { ...WEB, docker: {} };
  expect(planOf([plain, MAIL], [WEB, MAIL]).verdict).toBe("confirm");
  const apart = { ...MAIL, nodePool: "mail" };
  expect(planOf([plain, apart], [WEB, apart]).verdict).toBe("warning");
});

it("a pool can't be exchanged for one that keeps a volume of the same name, nor back", () => {
  const volume = { name: "orders", gigabytes: 50 };
  const old = { name: "db", nodePool: "default", ...SIZE, volumes: [volume] };
  const kept = { ...old, name: "db-2", zone: "a", volumes: [{ ...volume, keep: true }] };
  for (const [from, to] of [
    [old, kept],
    [kept, old],
  ])
    expect(planOf([WEB, from], [WEB, to]).changes[0]).toMatchObject({
      verdict: "refused",
      effect: expect.stringContaining("would both offer orders"),
    });
});

it.each([
  ["with data", true, [], "refused"],
  ["that a failed first attempt has left empty", false, [], "safe"],
  [
    "of the stack itself",
    true,
    [{ id: "Pools", resources: {}, outputs: [], parameters: [] }],
    "safe",
  ],
])("a deployment beside a volume %s", (_, hasData, stacks, verdict) => {
  const config = configOf([WEB, MAIL]);
  const facts = { keptVolumes: [{ id: "vol-1", key: allKeptVolumes(config)[0].key, hasData }] };
  for (const deployed of [undefined, config])
    expect(makePlan({ config: deployed, stacks, facts }, { config, stacks }).verdict).toBe(verdict);
});

const LOCKED = { "cluster.backup.vaultLock": "compliance" };

it.each([
  [
    {},
    withKept({}, { gigabytes: 80 }),
    "warning",
    /file system grow in place.*four changes.* in 24 hours/,
  ],
  [{}, withKept({}, { iops: 6_000 }), "warning", /6000 in place.*four changes/],
  [withKept({}, { throughput: 250 }), withKept(), "warning", /write 125/],
  [{}, withKept({}, { backupHours: 1 }), "safe", /every 1 h/],
  [withKept({}, { backupHours: 1 }), withKept(), "warning", /every 24 h/],
  [{}, LOCKED, "confirm", /permanent/],
  [{}, { "cluster.backup.vaultLock": "governance" }, "confirm", /lifted the lock/],
  [LOCKED, { "cluster.backup.vaultLock": undefined }, "confirm", /first three days/],
  [LOCKED, withKept({}, { backupDays: 400 }), "confirm", /400 days/],
])("%j, and then %j, is %s", (before, edit, verdict, text) => {
  const revision = (fields) => ({
    config: shop(set({ ...withKept(), ...before, ...fields })),
    stacks: [],
    facts: {},
  });
  expect(makePlan(revision({}), revision(edit)).changes).toMatchObject([
    { verdict, effect: expect.stringMatching(text) },
  ]);
});

it.each([
  [{ iops: 25_001 }, "at most 25000 for 50 GB"],
  [{ throughput: 751 }, "`iops` of at least 3004"],
  [{ backupHours: 5 }, "must be 1, 2, 3, 4, 6, 8, 12 or 24"],
  [{ backupHours: 1, backupDays: 0 }, "contradicts"],
  [{ keep: false, iops: 4_000 }, "iops: needs `keep: true`"],
])("a volume with %j is an error", (volume, text) => {
  expect(() => shop(set(withKept({}, volume)))).toThrow(text);
});
