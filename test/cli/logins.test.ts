import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { judgeLogins } from "../../cli/doctor/logins.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { parseConfig } from "../../core/contracts/config/index.ts";
import { loginsVersion } from "../../core/contracts/logins.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-logins-"));
const world = await startCliWorld();
afterAll(async () => {
  await world.stop();
  rmSync(folder, { recursive: true });
});

const FILE = join(folder, "cluster.yaml");
const written = parse(readFileSync("examples/small.yaml", "utf8"));
written.cluster.logins = {
  teams: [{ name: "shop", pipelines: [{ provider: "github", repository: "a/b", branch: "main" }] }],
  oidc: { issuer: "https://id.test", clientId: "id", clientSecretName: "secret" },
  readers: ["staff"],
};
writeFileSync(FILE, stringify(written));

it("drover connect suggests logins and uses the limited sessions, unless it is asked for root", async () => {
  world.cluster.addGroup({ name: "small-servers", instances: ["i-0123456789abcdef0"] });
  world.cluster.aws.parameters.put({ name: caParameter("small"), value: "CA", type: "String" });
  writeFileSync(join(folder, "aws"), `#!/bin/sh\necho "$*" >>${folder}/calls`, { mode: 0o755 });
  async function connect(...args) {
    writeFileSync(join(folder, "calls"), "");
    const { stdout } = await drover(["connect", FILE, ...args], {
      ...world.environment,
      PATH: folder,
    });
    const calls = readFileSync(join(folder, "calls"), "utf8");
    return { stdout, documents: calls.match(/(?<=--document-name )\S+/g).sort() };
  }
  const { stdout, documents } = await connect();
  expect(stdout).toContain("vault login -method=oidc");
  expect(stdout).not.toContain("secretsmanager");
  expect(documents).toEqual(["Drover-Connect-nomad-small", "Drover-Connect-vault-small"]);
  expect(await connect("--root")).toEqual({
    stdout: expect.stringContaining("small/cluster/vault-keys"),
    documents: Array(3).fill("AWS-StartPortForwardingSession"),
  });
});

it("the doctor knows whether the file's logins are applied, and names a provider that is down", () => {
  const config = readConfigFile(FILE);
  const lines = (...args) => judgeLogins(...args).map(({ state, text }) => `${state} ${text}`);
  // As the function reads it.
  const version = loginsVersion(parseConfig(JSON.parse(JSON.stringify(config)), "").cluster.logins);
  const differences = [{ name: "github", state: "failed", reason: "no answer" }];
  expect(lines(config, { version, differences })).toEqual([
    "wrong no answer",
    "ok https://id.test answers",
    expect.stringMatching(/^ok a.b \(main\) has the IAM role small-pipeline-\w{12}$/),
  ]);
  const without = readConfigFile("examples/small.yaml");
  const notApplied = [
    expect.stringMatching(/^wrong the login settings of this configuration have not been applied/),
  ];
  expect(lines(config, undefined)).toEqual(notApplied);
  expect(lines(without, { version, differences: [] })).toEqual(notApplied);
  expect(lines(without, undefined)).toEqual([]);
});
