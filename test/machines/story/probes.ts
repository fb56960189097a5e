import { SecretsManager } from "@aws-sdk/client-secrets-manager";
import { expect, onTestFinished, test } from "vitest";
import { createNomad } from "../../../core/clients/nomad/index.ts";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { CONFIG_FILE, HUB } from "../settings.ts";
import { api, inService, on, until } from "./cluster.ts";

/** Drops what a node sends to the subnet of Nomad's bridge, such as their checks. */
export const BLOCKED_PORTS = "OUTPUT -d 172.26.64.0/20 -j DROP";

/** Drover's own probe, started as healing starts it and with the functions' token. No job runs yet, so healing does nothing. */
export function probes() {
  test("passes while the registry is away", async () => {
    const rule = `OUTPUT -d ${HUB} -p tcp --dport 443 -j REJECT`;
    expect(await probeWhile(`iptables -I ${rule}`, `iptables -D ${rule}`)).toEqual({
      kind: "passed",
    });
  });

  test("finds a missing CNI plugin", async () => {
    expect(await probeWhile("mv /opt/cni/bin/bridge /opt", "mv /opt/bridge /opt/cni/bin")).toEqual({
      kind: "failed",
      why: expect.stringContaining('failed to find plugin "bridge"'),
    });
  });

  test("finds a blocked task port", async () => {
    const [block, open] = ["-I", "-D"].map((how) => `iptables ${how} ${BLOCKED_PORTS}`);
    expect(await probeWhile(block, open)).toEqual({
      kind: "failed",
      why: expect.stringContaining("does not answer at the node's address"),
    });
  });

  test("leaves no job, service or container, and keeps its image through a prune", async () => {
    const [id] = await inService();
    expect(await probeWhile("docker image prune --all --force", "true")).toEqual({
      kind: "passed",
    });
    await expectNoProbes();
    expect(await api("nomad", "services?namespace=*")).toEqual([]);
    expect(JSON.stringify(await api("consul", "catalog/services"))).not.toContain("probe");
    const containers =
      "docker ps --all --quiet --filter label=com.hashicorp.nomad.namespace=drover-probe";
    await until(async () => expect(await on(id, containers)).toBe(""), 60);
  });
}

export function expectNoProbes() {
  return until(async () => expect(await api("nomad", "jobs?namespace=drover-probe")).toEqual([]));
}

/** Probes the first client between two scripts. */
async function probeWhile(fault: string, repair: string) {
  const [id] = await inService();
  const SecretId = readConfigFile(CONFIG_FILE).nomad.tokenSecret;
  const { token } = JSON.parse(
    (await new SecretsManager().getSecretValue({ SecretId })).SecretString,
  );
  const nomad = createNomad({ address: process.env.NOMAD_ADDR, token: async () => token });
  onTestFinished(nomad.close);
  const node = (await nomad.pool("default")).find(({ name }) => name === id);
  const run = { nodeId: node.id, at: new Date() };
  await on(id, fault);
  try {
    expect(await nomad.startProbe(run)).toEqual({ kind: "started" });
    return await until(async () => {
      const result = await nomad.readProbe(run, new Date());
      expect(result.kind).not.toBe("running");
      return result;
    });
  } finally {
    await on(id, repair);
    await nomad.endProbe(run);
  }
}
