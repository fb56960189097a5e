import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { parse } from "yaml";
import {
  archivesOf,
  checksumsOf,
  softwareParameters,
  withSoftware,
} from "../../infra/machines/software.ts";
import { parseWritten } from "../../lambdas/contracts/config/index.ts";
import { whyTooNew } from "../../lambdas/run-runbook/clients/versions.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const read = (path) => readFileSync(`${REPOSITORY}/${path}`, "utf8");
const small = parse(read("examples/small.yaml"));
const sha256 = { amd64: "a".repeat(64), arm64: "b".repeat(64) };
const configWith = (software) =>
  parseWritten({ ...small, cluster: { ...small.cluster, software } }, "it");
const chosen = configWith({ nomad: { version: "2.10.1", sha256 } });

it("a configured release replaces the default one, and has to be copied before a deployment", () => {
  const defaults = read("infra/machines/software.sha256");
  expect(checksumsOf(configWith())).toBe(defaults);
  const lines = Object.entries(sha256).map(([of, sum]) => `${sum}  nomad_2.10.1_linux_${of}.zip\n`);
  expect(checksumsOf(chosen)).toBe(defaults.replace(/(.* nomad_.*\n){2}/, lines.join("")));
  expect(softwareParameters("small", archivesOf(chosen))).not.toEqual(softwareParameters("small"));
});

it.each([
  [{ version: 2.1, sha256 }, "version: must be a whole version"],
  [{ version: "2.1.1; reboot", sha256 }, "version: must be a whole version"],
  [{ version: "2.1.1" }, "SHA256SUMS"],
  [{ version: "2.1.1", sha256: { amd64: sha256.amd64 } }, "sha256.arm64"],
])("%o is refused", (nomad, message) => {
  expect(() => configWith({ nomad })).toThrow(message);
});

const check = (group, versions) =>
  whyTooNew(group, withSoftware(chosen), async (product) => {
    const Servers = versions[product].map((Version, n) => ({ Name: `s${n}`, Version }));
    const send = async () => ({ status: 200, headers: {}, body: JSON.stringify({ Servers }) });
    return { address: "https://test", token: async () => "token", transport: { send, close() {} } };
  });

it.each([
  [["2.10.1", "2.10.1+ent", "2.11.0", ""], ["99.0.0"], undefined],
  [
    ["2.10.1", "2.9.5"],
    ["99.0.0"],
    /Nomad 2.10.1, and server s1 runs 2.9.5: roll small-servers first/,
  ],
  [["2.10.0"], ["99.0.0"], /runs 2.10.0/],
  [["2.10.1"], ["1.8.7"], /Consul .* runs 1.8.7/],
])("a roll of clients, with servers of Nomad %j and Consul %j", async (nomad, consul, why) => {
  expect(await check("small-default", { nomad, consul })).toEqual(
    why && expect.stringMatching(why),
  );
  expect(await check("small-servers", { nomad, consul })).toBeUndefined();
});

it("servers that tell no version are not taken for new enough", async () => {
  await expect(check("small-default", { nomad: [] })).rejects.toMatchObject({
    kind: "unavailable",
  });
});
