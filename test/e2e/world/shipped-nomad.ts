import { onTestFinished } from "vitest";
import { Cluster, serversName } from "../../../core/contracts/config/cluster.ts";
import { Pool } from "../../../core/contracts/config/pools.ts";
import { clientAgents, serverAgents } from "../../../infra/machines/agents.ts";
import { documentedPolicy } from "../../../local/hcl.ts";
import { ADDRESSES, NOMAD, startMachines, untilAnswer } from "../machinery/loopback.ts";
import { ACCOUNT, REGION } from "../machinery/processes.ts";
import { program } from "../machinery/programs.ts";

const pool = { name: "default", instanceTypes: ["m7g.large"], minSize: 4, maxSize: 4 };
const cluster = Cluster.parse({ servers: { count: 3 }, pools: [pool] });
const deployment = { name: "test", account: ACCOUNT, region: REGION, cluster };

/** Three servers with the shipped configuration, and an eligible client for each instance. */
export async function startShippedNomad(instances: readonly string[]) {
  const machines = await startMachines(deployment, NOMAD, program("nomad"), {
    server: serverAgents(deployment),
    client: clientAgents(deployment, Pool.parse(pool)),
  });
  onTestFinished(() => machines.stop());
  const until = <Value>(what: string, look: () => Promise<Value | false>) =>
    untilAnswer(what, look, machines.log);
  const servers = await Promise.all(
    [0, 1, 2].map((n) => machines.start(`i-0000000000000a00${n}`, ADDRESSES[n])),
  );
  let [follower] = servers;
  async function ask(path: string, body?: object) {
    const answer = await until(path, async () => {
      const attempt = await follower.ask(body ? "PUT" : "GET", `/v1/${path}`, body);
      return attempt.status === 200 && attempt;
    });
    return answer.body;
  }
  machines.token = (await ask("acl/bootstrap", {})).SecretID;
  const clients = new Map();
  /** @returns the id of its node. */
  async function startClient(NodeName: string): Promise<string> {
    const introduced = { NodeName, NodePool: pool.name, TTL: "5m" };
    const { JWT } = await ask("acl/identity/client-introduction-token", introduced);
    const files = {
      "opt/nomad/data/client/intro_token.jwt": JWT,
      "etc/nomad.d/95-instance.json": JSON.stringify({
        client: { enabled: true, meta: { instance_id: NodeName } },
      }),
    };
    const address = ADDRESSES[0].replace(/\d+$/, `${31 + clients.size}`);
    clients.set(NodeName, await machines.start(NodeName, address, files));
    const { ID } = await until(NodeName, async () =>
      (await ask("nodes")).find(({ Name, Status }) => Name === NodeName && Status === "ready"),
    );
    return ID;
  }
  for (const id of instances)
    await ask(`node/${await startClient(id)}/eligibility`, { Eligibility: "eligible" });
  const { Servers } = await until("three voters", async () => {
    const raft = await ask("operator/raft/configuration");
    return raft.Servers.filter(({ Voter }) => Voter).length === 3 && raft;
  });
  const { Address } = Servers.find(({ Leader }) => Leader);
  const leader = servers.find(({ address }) => Address.startsWith(`${address}:`));
  follower = servers.find((each) => each !== leader);
  await ask("acl/policy/drover", { Name: "drover", Rules: documentedPolicy("nomad-drover") });
  const { SecretID: token } = await ask("acl/token", { Type: "client", Policies: ["drover"] });
  const tls = { ca: machines.ca, serverName: serversName(deployment.name) };
  const connection = { address: `https://${follower.address}:4646`, token, tls };
  const variables = {
    NOMAD_ADDR: connection.address,
    NOMAD_TOKEN: machines.token,
    NOMAD_CACERT: machines.caFile,
    NOMAD_TLS_SERVER_NAME: tls.serverName,
  };
  return { ask, until, leader, clients, startClient, connection, variables };
}
