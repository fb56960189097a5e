import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { parseWritten } from "../../core/contracts/config/index.ts";
import {
  archivesOf,
  checksumsOf,
  softwareParameters,
  withSoftware,
} from "../../infra/machines/software.ts";
import { readServerVersions } from "../../lambdas/run-runbook/clients/versions.ts";
import { checkVersionSkew } from "../../lambdas/run-runbook/versions.ts";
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

function check(name, versions) {
  const serverVersions = (product) => {
    const peer = { ID: "", Name: "", Address: "", Voter: true, Leader: true, Healthy: true };
    const Servers = versions[product].map((Version) => ({ ...peer, Version }));
    const send = async () => ({ status: 200, headers: {}, body: JSON.stringify({ Servers }) });
    return readServerVersions(product, {
      address: "https://test",
      token: async () => "token",
      transport: { send, close() {} },
    });
  };
  return checkVersionSkew(
    { config: withSoftware(chosen), ports: { serverVersions } },
    { name, versions: versions.launched },
  );
}

const CONSUL = [withSoftware(chosen).cluster.software.consul.version];

it.each([
  [["2.10.1", "2.10.1+ent", "2.11.0", ""], CONSUL, undefined],
  [["2.10.1", "2.9.5"], CONSUL, /Nomad 2.10.1 would be ahead of servers that run 2.9.5/],
  [["2.10.0"], CONSUL, /run 2.10.0/],
  [["2.10.1"], ["1.8.7"], /Consul .* run 1.8.7/],
])("a roll of clients, with servers of Nomad %j and Consul %j", async (nomad, consul, why) => {
  expect(await check("small-default", { nomad, consul })).toEqual(
    why && expect.stringMatching(why),
  );
  expect(await check("small-servers", { nomad, consul })).toBeUndefined();
});

it("servers that report no version are not assumed to be new enough", async () => {
  await expect(check("small-default", { nomad: [""], consul: CONSUL })).rejects.toMatchObject({
    kind: "unavailable",
  });
});

it("a pool whose stack is not deployed yet is rolled with the versions that it launches", async () => {
  expect(
    await check("small-default", { nomad: ["2.9.5"], launched: { nomad: "2.9.5" } }),
  ).toBeUndefined();
});
