import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { agentPorts, startAgentProcess } from "../../../local/stack/consul-agents.ts";
import { leaderlessContract } from "../../contract-suites/leaderless.ts";
import { program } from "../machinery/programs.ts";
import { GroupedNomad, SERVER_HOSTS } from "../world/grouped-nomad.ts";

leaderlessContract("a real Nomad", "nomad", async () => {
  const nomad = new GroupedNomad();
  onTestFinished(() => nomad.stop());
  const hosts = SERVER_HOSTS.slice(0, 3);
  for (const [index, host] of hosts.entries()) nomad.startServer(`server-${index}`, host);
  await nomad.bootstrapAcls();
  for (const host of hosts.slice(1)) await nomad.kill(host);
  return { address: nomad.address };
});

leaderlessContract("a real Consul", "consul", async () => {
  const folder = mkdtempSync(join(tmpdir(), "drover-consul-"));
  onTestFinished(() => rmSync(folder, { recursive: true, maxRetries: 10 }));
  async function start(name: string, retry_join: string[]) {
    const config = { server: true, bootstrap_expect: 2, retry_join, retry_interval: "1s" };
    const [bin, ports] = [program("consul"), await agentPorts()];
    const server = await startAgentProcess({ bin, folder, name, ports, config });
    onTestFinished(server.kill);
    return server;
  }
  const { address, serfAddress } = await start("server-0", []);
  const other = await start("server-1", [serfAddress]);
  await expect.poll(async () => (await fetch(`${address}/v1/catalog/nodes`)).status).toBe(200);
  await other.kill();
  return { address };
});
