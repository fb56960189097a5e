import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { agentPorts, startAgentProcess } from "../../../../local/stack/consul-agents.ts";
import { consulOperator } from "../../../contract-suites/consul/cluster.ts";
import { operator } from "../../../contract-suites/nomad/clusters.ts";
import { type RealNomad, startRealNomad } from "../../../contract-suites/nomad/real-nomad.ts";
import { eventually, until } from "../../../helpers/wait.ts";
import { program } from "../../machinery/programs.ts";

const SERVER = { server: true, bootstrap_expect: 1 };

/** The Consul agents that differ from a client with its Nomad node's name. A server is a Consul of its own. */
const AGENTS = {
  "agent-never-joins": { retry_join: [] },
  "other-name": { node_name: "i-0123456789abcdef0" },
  "other-datacenter": { ...SERVER, retry_join: [], datacenter: "dc2", primary_datacenter: "dc2" },
  "other-consul": { ...SERVER, retry_join: [] },
};

/** The node `main` needs more dynamic ports than a test client has. These lie between the other clients' and the kernel's. */
const MANY_PORTS = { min_dynamic_port: 32_000, max_dynamic_port: 32_700 };

/** Otherwise each task's executor measures its processes every second. */
const NOMAD_SETTINGS = {
  telemetry: {
    collection_interval: "1h",
    in_memory_collection_interval: "1h",
    in_memory_retention_period: "2h",
  },
  limits: { http_max_conns_per_client: 0 },
};

/** A real Nomad and a real Consul without ACLs. Each Nomad node has a Consul agent, and is named after what happens to it. */
export class OracleCluster {
  readonly folder = mkdtempSync(join(tmpdir(), "drover-oracle-"));
  real: RealNomad;
  readonly #agents = new Map();
  readonly #instances = new Map<string, string>();

  async start(nodes: readonly string[]) {
    await this.#startAgent("server", SERVER);
    const retry_join = [this.#agents.get("server").serfAddress];
    await Promise.all(nodes.map((name) => this.#startAgent(name, { retry_join, ...AGENTS[name] })));
    const [bin, settings] = [join(this.folder, "nomad"), join(this.folder, "nomad.json")];
    writeFileSync(settings, JSON.stringify(NOMAD_SETTINGS));
    const script = `#!/bin/sh\nexec "${program("nomad")}" "$@" -config "${settings}"\n`;
    writeFileSync(bin, script, { mode: 0o755 });
    for (const [index, name] of nodes.entries())
      this.#instances.set(name, `i-00000000000e0e00${index}`);
    const clients = nodes.map((name) => ({
      name,
      instanceId: this.#instances.get(name),
      consul: { address: new URL(this.#agents.get(name).address).host, token: "" },
      client: {
        memory_total_mb: 200_000,
        gc_max_allocs: 1_000,
        ...(name === "main" && MANY_PORTS),
      },
    }));
    // Starting all jobs at once must not cost a client its heartbeats.
    const config = { server: { enabled: true, bootstrap_expect: 1, heartbeat_grace: "10m" } };
    const server = { config, proxy: async (address) => address };
    this.real = await startRealNomad({ bin, clients, server });
  }

  /** Lets happen to a node what its name says. */
  async disturb(node: string) {
    const agent = this.#agents.get(node);
    if (node === "client-restarts") await this.real.restartAgent(this.#instances.get(node));
    if (node === "agent-crashes") await agent.kill();
    if (node !== "agent-leaves" && node !== "agent-restarts") return;
    // A client agent does the same at SIGTERM, by default.
    await consulOperator({ ...agent, managementToken: "" }, "PUT", "/v1/agent/leave");
    await until(agent.ended);
    await until(async () => !(await this.consul(`catalog/node/${node}`)));
    if (node === "agent-restarts") await this.#startAgent(node, agent.config, agent.ports);
  }

  get consulAddress(): string {
    return this.#agents.get("server").address;
  }

  nomad(method: string, path: string, body?: object) {
    return operator(this.real, method, `/v1/${path}`, body);
  }

  /** Reads from the Consul in which the clients of this node's services look them up. */
  consul(path: string, node = "server") {
    const { address } = this.#agents.get(AGENTS[node]?.server ? node : "server");
    return consulOperator({ address, managementToken: "" }, "GET", `/v1/${path}`);
  }

  async stop() {
    await this.real?.stop();
    await Promise.all([...this.#agents.values()].map((agent) => agent.kill()));
    rmSync(this.folder, { recursive: true, force: true });
  }

  async #startAgent(name: string, own: object, formerPorts = undefined) {
    const ports = formerPorts ?? (await agentPorts());
    const config = { limits: { http_max_conns_per_client: 2_000 }, ...own };
    const options = { bin: program("consul"), folder: this.folder, name, ports, config };
    const agent = await startAgentProcess(options);
    this.#agents.set(name, { ...agent, ports, config });
    await eventually(() =>
      consulOperator({ ...agent, managementToken: "" }, "GET", "/v1/agent/self"),
    );
  }
}
