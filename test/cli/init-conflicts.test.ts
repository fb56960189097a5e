// A team tries Drover on staging, and then attaches production in the same account.
import { existsSync, rmSync } from "node:fs";
import { strToU8, zipSync } from "fflate";
import { describe, expect, it } from "vitest";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { testConfig } from "../helpers/samples.ts";
import { existingCluster } from "./existing-cluster.ts";

const SECRET = "drover/nomad-token";

async function production() {
  const world = await existingCluster({ name: "prod-clients", instances: 2, hooks: [] });
  const { aws, nomad } = world.cluster;
  const token = nomad.createToken(DROVER_NOMAD_TOKEN);
  const init = (flags = [], text = token) =>
    world.run({}, "--token-file", world.file("token.txt", text), "--yes", ...flags);
  return {
    ...{ ...world, aws, nomad, token, init },
    deployFor(group): void {
      const code = zipSync({
        "drover.json": strToU8(JSON.stringify(testConfig({ groups: [group] }))),
      });
      aws.lambda.code.set("drover-drain-client", code);
    },
    async expectStop(cause: string, text = token): Promise<void> {
      const { code, stderr } = await init([], text);
      expect([code, stderr]).toEqual([1, expect.stringContaining(cause)]);
      expect(stderr).not.toContain(text);
      expect(existsSync(world.output)).toBe(false);
      expect([...aws.autoScaling.group("prod-clients").hooks]).toEqual([]);
    },
  };
}

describe("the secret", () => {
  it("is named after the deployment", async () => {
    const { aws, token, init, output } = await production();
    aws.secrets.create(SECRET, "of-staging");
    expect((await init(["--name", "prod"])).code).toBe(0);
    expect(readConfigFile(output).nomad.tokenSecret).toBe("prod/nomad-token");
    expect(aws.secrets.get("prod/nomad-token").value).toBe(token);
    expect(aws.secrets.get(SECRET).value).toBe("of-staging");
  });

  it.each([
    ["of-staging", "another token"],
    ["two\nlines", "no token that Drover can read"],
  ])("with %j stops init, unless --secret names it", async (value, cause) => {
    const { aws, init, expectStop } = await production();
    aws.secrets.create(SECRET, value);
    await expectStop(`${SECRET} holds ${cause}`);
    const { code, stderr } = await init(["--secret", SECRET]);
    expect([code, stderr]).toEqual([0, expect.stringContaining(`warning: the secret ${SECRET}`)]);
    expect(aws.secrets.get(SECRET).value).toBe(value);
  });

  it("that may not be read is a warning, and stays", async () => {
    const { aws, init } = await production();
    aws.secrets.create(SECRET, "of-staging");
    aws.faults.deny("secretsmanager:GetSecretValue");
    const { code, stdout, stderr } = await init();
    expect([code, stderr]).toEqual([0, expect.stringContaining("warning: can't check")]);
    expect(stdout).not.toContain("created the secret");
    expect(aws.secrets.get(SECRET).value).toBe("of-staging");
  });
});

it("a name that is deployed for other groups stops init", async () => {
  const { deployFor, expectStop } = await production();
  deployFor({ name: "staging-clients" });
  await expectStop("drover is already deployed for staging-clients");
});

it.each([{ name: "prod-clients" }, { prefix: "prod-" }])(
  "init can be repeated after a deployment for %j",
  async (group) => {
    const { init, deployFor, output, token } = await production();
    await init();
    deployFor(group);
    rmSync(output);
    const { code, stderr } = await init([], `Name = drover\nSecret ID = ${token}`);
    expect([code, stderr]).toEqual([0, expect.not.stringMatching(/token|deployed/)]);
  },
);

describe("Drover's token", () => {
  it.each([
    ["is an Accessor ID", () => "11111111-2222-3333-4444-555555555555"],
    ["has no policy", (nomad) => nomad.createToken({})],
  ])("stops init if it %s", async (_, tokenOf) => {
    const { nomad, expectStop } = await production();
    await expectStop("refuses the token in --token-file", tokenOf(nomad));
  });

  it("is not tried at the shell's address, which may be another cluster", async () => {
    const { init } = await production();
    const { code, stdout } = await init(["--nomad", "http://127.0.0.1:1"], "of-another-cluster");
    expect([code, stdout]).toEqual([0, expect.stringContaining("Drover's token was not tried")]);
  });
});
