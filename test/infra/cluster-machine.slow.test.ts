import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createServer } from "node:tls";
import { describe, expect, it, onTestFinished } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import type { IntroductionParameter } from "../../core/contracts/stored/introduction.ts";
import { formatTime } from "../../core/contracts/util/time.ts";
import { Certificates, otherCa, PATHS } from "../helpers/certificates.ts";
import { startClusterMachine } from "../helpers/cluster-machine.ts";
import { cachedJq } from "./user-data/jq.ts";
import { missingTool } from "./user-data/machine.ts";

const ADDRESS = `127.2.${process.pid % 256}.1`;
const PEM = "etc/nomad.d/tls/agent.pem";

/** A machine after its first boot, 20 days ago. No agent runs on it. */
async function booted(cluster: IntroductionParameter["cluster"] = { consulGossipKey: "first" }) {
  const world = new Certificates();
  const id = await world.launch(cluster?.server ? "test-servers" : "test-general", ADDRESS);
  const root = mkdtempSync(join(tmpdir(), "drover-machine-"));
  const told: string[] = [];
  const machine = await startClusterMachine(world, id, root, (...words) =>
    told.push(words.join(" ")),
  );
  onTestFinished(() => machine.close().then(() => rmSync(root, { recursive: true })));
  writeFileSync(join(root, "bin/jq"), `#!/bin/bash\n${cachedJq()}`, { mode: 0o755 });
  await world.introductions.put(id, { nodeName: id, consulToken: "token", cluster });
  await machine.run("drover-join");
  await world.clock.advance(20 * 86_400);
  const read = (file: string) => readFileSync(join(root, file), "utf8");
  const own = (agent: string) => JSON.parse(read(`etc/${agent}.d/90-drover.json`));
  return { ...machine, world, root, told, read, own };
}

const missing = missingTool();
if (missing) it.skip(`NOT RUN: the scripts of a cluster's machine, for want of ${missing}`);

describe.skipIf(missing)("a machine of a cluster", () => {
  it("starts three agents if it is a server, and changes nothing after a reboot", async () => {
    const server = { nomadGossipKey: "nomad", bootstrapExpect: 3 };
    const { id, own, read, root, run, told } = await booted({ consulGossipKey: "consul", server });
    expect(own("consul")).toMatchObject({ encrypt: "consul", bootstrap_expect: 3 });
    expect(own("nomad")).toEqual({
      name: id,
      consul: { token: "token" },
      server: { encrypt: "nomad", bootstrap_expect: 3 },
    });
    expect(read("etc/vault.d/own.env")).toContain(`VAULT_RAFT_NODE_ID=${id}\n`);
    expect(statSync(join(root, PEM)).mode & 0o777).toBe(0o640);
    expect(told.splice(0).filter((line) => line.startsWith("enable"))).toEqual(
      ["drover-certificate.timer", "consul", "nomad", "vault"].map((unit) => `enable ${unit}`),
    );
    await run("drover-join");
    expect(told).toEqual([]);
  });

  it("comes out of a warm pool with the current gossip key and a new certificate", async () => {
    const { id, own, read, root, run, world } = await booted();
    const before = read(PEM);
    const keyring = join(root, "opt/consul/serf/local.keyring");
    mkdirSync(join(keyring, ".."), { recursive: true });
    writeFileSync(keyring, '["first"]');
    await world.introductions.put(id, {
      nodeName: id,
      consulToken: "next",
      cluster: { consulGossipKey: "rotated" },
    });
    await run("drover-join");
    expect(own("consul").encrypt).toBe("rotated");
    expect(existsSync(keyring)).toBe(false);
    expect(read(PEM)).not.toBe(before);
  });

  it("renews once, and sends no signal to agents that do not answer", async () => {
    const { run, told } = await booted();
    told.length = 0;
    expect(await run("drover-certificate")).toContain("has a new certificate");
    expect(await run("drover-certificate")).toBe("");
    expect(told).toEqual([]);
  });

  it("keeps its certificate when no new one arrives", async () => {
    const { read, run, world } = await booted();
    const before = read(PEM);
    world.changed = async () => {};
    await expect(run("drover-certificate", { PATIENCE_SECONDS: "0" })).rejects.toThrow(
      "no certificate has arrived",
    );
    expect(read(PEM)).toBe(before);
  });

  it("accepts no answer from another CA than the one in KMS", async () => {
    const { read, run, world } = await booted();
    const before = read(PEM);
    const answer = world.changed.bind(world);
    world.changed = (name) => answer(name).then(() => world.aws.kms.replaceKey());
    await expect(run("drover-certificate", { PATIENCE_SECONDS: "0" })).rejects.toThrow(
      "is not that of alias/test-ca",
    );
    expect(read(PEM)).toBe(before);
  });

  it("does not trust a second CA that somebody has added to the answer", async () => {
    const { id, read, run, world } = await booted();
    const answer = world.changed.bind(world);
    world.changed = async (request) => {
      await answer(request);
      const { name, value } = world.aws.parameters.get(`${PATHS.issued}/${id}`);
      const added = { ...JSON.parse(value), ca: world.ca + (await otherCa()) };
      world.aws.parameters.put({ name, value: JSON.stringify(added), overwrite: true });
    };
    expect(await run("drover-certificate")).toContain("has a new certificate");
    expect(read("etc/nomad.d/tls/ca.pem")).toBe(world.ca);
  });

  it("has the alarm raised for an agent that ignores the reload", async () => {
    const { read, run, told, world } = await booted();
    const pem = read(PEM);
    const nomad = createServer({ key: pem, cert: pem }, (socket) =>
      socket.on("error", () => socket.destroy()).resume(),
    );
    await once(nomad.listen(4646, ADDRESS), "listening");
    onTestFinished(() => void nomad.close());
    await expect(run("drover-certificate", { PAUSE_SECONDS: "0" })).rejects.toThrow(
      "nomad was reloaded and does not present",
    );
    expect(told.at(-1)).toBe("reload nomad");
    await world.clock.advance(60);
    await world.check();
    expect(world.counted.get(METRICS.certificateExpiring)).toBe(1);
    expect(world.logged.at(-1)).toContain(formatTime(new X509Certificate(pem).validToDate));
  });
});
