import { spawn } from "node:child_process";
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { text } from "node:stream/consumers";
import { afterEach, beforeEach, describe, expect, it, onTestFinished } from "vitest";
import { NodeId } from "../../core/contracts/ids.ts";
import { vaultWrappings } from "../../lambdas/rotate-tokens/kinds/vault-secret-id.ts";
import { call, sessionOf, type VaultServer, vaultOf } from "../contract-suites/vault/server.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { cachedJq } from "./user-data/jq.ts";
import { INSTANCE, missingTool, startImds, startSameVault } from "./user-data/machine.ts";

const SCRIPT = join(REPOSITORY, "infra/machines/fetch-secret-id.sh");
const missing = missingTool();
if (missing) {
  it.skip(
    `NOT RUN: infra/machines/fetch-secret-id.sh, for want of ${missing} (apt-get install curl jq)`,
  );
}

describe.skipIf(missing)("infra/machines/fetch-secret-id.sh", () => {
  let server: VaultServer;
  beforeEach(async () => {
    server = await startSameVault();
  });
  afterEach(() => server.stop());

  /** A machine, for which something lies in its parameter; the AWS CLI is played. */
  function machine() {
    const folder = mkdtempSync(join(tmpdir(), "drover-fetch-"));
    onTestFinished(() => rmSync(folder, { recursive: true, force: true }));
    const parameter = join(folder, "parameter");
    writeFileSync(
      join(folder, "aws"),
      `#!/bin/bash\necho "$*" >>${folder}/commands\n[ -e ${parameter} ] || { echo AccessDenied >&2; exit 254; }\ncat ${parameter}\n`,
    );
    chmodSync(join(folder, "aws"), 0o755);
    writeFileSync(join(folder, "jq"), `#!/bin/bash\n${cachedJq()}`, { mode: 0o755 });
    const read = (name: string) =>
      existsSync(join(folder, name)) ? readFileSync(join(folder, name), "utf8").trim() : undefined;
    return {
      folder,
      read,
      give: (given: object) => writeFileSync(parameter, JSON.stringify(given)),
      async run() {
        const imds = await startImds([]);
        const child = spawn("bash", [SCRIPT, "/proxies/vault", join(folder, "vault"), "the-role"], {
          env: {
            PATH: `${folder}:${process.env.PATH}`,
            IMDS: imds.address,
            VAULT_ADDR: server.address,
            PATIENCE_SECONDS: "0",
            PAUSE_SECONDS: "0",
          },
        });
        const printed = Promise.all([text(child.stdout), text(child.stderr)]);
        const status = await new Promise((resolve) => child.on("close", resolve));
        await imds.close();
        return { status, printed: (await printed).join("") };
      },
    };
  }

  async function wrapped(secretId: string, role = "the-role") {
    const wrappings = vaultWrappings(sessionOf(server));
    const made = await wrappings.wrap({ role_id: role, secret_id: secretId }, 600);
    return { wrappedSecretId: made.token, creationPath: made.creationPath };
  }

  it("writes what was wrapped, for its owner alone, and shows none of it", async () => {
    const { give, run, read, folder } = machine();
    const given = await wrapped("secret-one");
    give(given);
    const { status, printed } = await run();
    expect([status, printed]).toEqual([0, `drover: ${INSTANCE} has another secret id\n`]);
    expect([read("vault/role-id"), read("vault/secret-id")]).toEqual(["the-role", "secret-one"]);
    expect(statSync(join(folder, "vault/secret-id")).mode & 0o777).toBe(0o600);
    expect(read("commands")).toContain(`--name /proxies/vault/${INSTANCE}`);
    expect(`${printed}${read("commands")}`).not.toMatch(/secret-one|the-role/);
    expect(`${printed}${read("commands")}`).not.toContain(given.wrappedSecretId);
  });

  it("opens each wrapping once, and the next one when there is one", async () => {
    const { give, run, read } = machine();
    give(await wrapped("secret-one"));
    expect((await run()).status).toBe(0);
    expect(await run()).toEqual({ status: 0, printed: "" });
    expect(read("vault/secret-id")).toBe("secret-one");
    give(await wrapped("secret-two"));
    expect((await run()).status).toBe(0);
    expect(read("vault/secret-id")).toBe("secret-two");
  });

  it("reports a wrapping token that somebody else has unwrapped, and keeps the current secret id", async () => {
    const { give, run, read } = machine();
    give(await wrapped("secret-one"));
    await run();
    const given = await wrapped("secret-two");
    await call(server, "POST", "sys/wrapping/unwrap", { token: given.wrappedSecretId });
    give(given);
    expect(await run()).toEqual({
      status: 99,
      printed: "drover: the secret id may be somebody else's: Vault knows no such wrapping\n",
    });
    expect(read("vault/secret-id")).toBe("secret-one");
  });

  it("opens no wrapping that something else has made", async () => {
    const { give, run, read } = machine();
    const made = await vaultOf(server).vault.wrapSecretId(NodeId.parse(INSTANCE), 600);
    give({ wrappedSecretId: made.wrappingToken });
    expect((await run()).status).toBe(99);
    expect(read("vault/secret-id")).toBeUndefined();
  });

  it("takes no secret id of a role that somebody else has chosen", async () => {
    const { give, run, read } = machine();
    give(await wrapped("planted", "the-attackers-role"));
    expect((await run()).status).toBe(99);
    expect(read("vault/secret-id")).toBeUndefined();
  });

  it("says what it waited for in vain", async () => {
    expect(await machine().run()).toEqual({
      status: 1,
      printed: `drover: /proxies/vault/${INSTANCE} can't be read: AccessDenied \n`,
    });
  });
});
