import { expect, it } from "vitest";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { isStray } from "../../lambdas/join-client/stray.ts";
import { straysAtSites, surveySites } from "../../lambdas/sweep/sites.ts";
import { siteNamed } from "../helpers/sites.ts";

const SITE = siteNamed("berlin");
const ID = "mi-0123456789abcdef0";
const MACHINE = {
  id: ID,
  group: SITE.name,
  privateIpAddress: "192.0.2.1",
  lifecycleState: "InService",
};
const NODE = { status: "ready", eligible: true, address: "192.0.2.1" };
const SINCE = new Date(0);

/** The hints about a machine whose Consul agent has failed for so long. */
async function keysAfter(seconds: number, { cluster = true, answer = "open", ...other } = {}) {
  const seen = {
    at: addSeconds(SINCE, seconds),
    nodes: new Map([[ID, [NODE]]]),
    entries: [{ instanceId: ID, hasAgent: true, failed: true }],
    silent: [],
    ...other,
  };
  const memory = { absences: [], strays: [{ instanceId: ID, since: SINCE }] };
  const sweeper = { config: { cluster, groups: [SITE] }, ports: { probe: async () => answer } };
  const sites = await surveySites([MACHINE], seen, memory, sweeper, (_source, read) => read());
  const survey = { ...seen, sites, isConsulSettled: true, members: new Map([[ID, MACHINE]]) };
  return straysAtSites(survey).map(({ dedupKey }) => dedupKey);
}

it("a machine that is connected only to Nomad is introduced again after some minutes, and then hourly", async () => {
  const keys = await Promise.all([60, 180, 3_000, 3_700].map((seconds) => keysAfter(seconds)));
  expect(keys.map(({ length }) => length)).toEqual([0, 1, 1, 1]);
  expect(new Set(keys.flat()).size).toBe(2);
});

it.each([
  ["the cluster is not Drover's", { cluster: false }],
  ["the VPC does not reach it", { answer: "blocked" }],
  ["Systems Manager does not", { silent: [ID] }],
  ["Consul can't be read", { entries: undefined }],
])("it is not if %s", async (_, change) => {
  expect(await keysAfter(600, change)).toEqual([]);
});

it.each([
  ["critical", true],
  ["passing", false],
])(
  "join-client asks Consul itself, and with a %s agent finds that %s",
  async (status, expected) => {
    const consul = { checks: async () => [{ id: "serfHealth", status }] };
    expect(
      await isStray({ instanceId: ID, config: { cluster: {} }, ports: { consul } }, NODE),
    ).toBe(expected);
  },
);

it("a machine whose tasks the VPC does not reach is not in service, although its agents answer", async () => {
  const seen = { at: SINCE, nodes: new Map([[ID, [NODE]]]), entries: [], silent: [] };
  const probe = async (_address, port) => (port === 20_000 ? "blocked" : "open");
  const sweeper = { config: { groups: [SITE] }, ports: { probe } };
  const { report } = await surveySites(
    [MACHINE],
    seen,
    { absences: [] },
    sweeper,
    (_source, read) => read(),
  );
  expect(report).toMatchObject([{ machines: 1, inService: 0, unreachable: 0 }]);
});
