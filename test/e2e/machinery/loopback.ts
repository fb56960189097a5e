import { spawn } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdir, mkdtemp, writeFile } from "node:fs/promises";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import {
  createNodeTransport,
  type HttpRequest,
  type Transport,
} from "../../../core/clients/http/transport.ts";
import {
  API_PORTS,
  type ClusterDeployment,
  certificateNames,
  serversName,
} from "../../../core/contracts/config/cluster.ts";
import { watchProcess } from "../../../local/stack/consul-agents.ts";
import { issueBy, newAuthority } from "../../../local/vault/pki.ts";
import { removeAgents } from "../../contract-suites/nomad/real-nomad.ts";
import { eventually, until } from "../../helpers/wait.ts";
import { harmless } from "./processes.ts";
import { isAtLeast } from "./programs.ts";

// biome-ignore lint/suspicious/noExplicitAny: configurations and answers of real servers, of which each test touches a field or two
type Json = any;

interface Machine {
  readonly id: string;
  readonly address: string;
}

/** How one kind of agent runs without AWS. Whatever differs from the configuration that is rendered for EC2 is here. */
export interface Agent {
  readonly kind: keyof typeof API_PORTS;
  readonly tokenHeader: string;
  readonly command: readonly string[];
  /** The rendered configuration for a machine that has no AWS around it, and of an older version where one is tested. */
  readonly adapt: (rendered: Json) => Json;
  /** The same for the file that the boot script writes. @default it is used as it is */
  readonly adaptOwn?: (written: Json) => Json;
  /** What is the machine's own: on EC2 it comes with its introduction. */
  readonly own: (machine: Machine) => {
    readonly file?: Json;
    readonly environment?: NodeJS.ProcessEnv;
  };
}

/** Test files that run at the same time have different workers, and so never the same one. */
const SUBNET = (process.pid % 64) * 4 + (Number(process.env.VITEST_POOL_ID ?? 0) % 4);

/**
 * For the servers of one test, one that takes the place of another, and a client: on the usual ports, and other addresses
 * than those of another run. Only Linux has them without being told.
 */
export const ADDRESSES = [1, 2, 3, 4, 5].map((last) => `127.1.${SUBNET}.${last}`);
/** The keys of all machines of a test. */
const KEY = randomBytes(32).toString("base64");

/** OpenBao has no `awskms` seal built in. */
export const OPENBAO: Agent = {
  kind: "vault",
  tokenHeader: "X-Vault-Token",
  command: ["server", "-config"],
  adapt({ seal: _awskms, storage, ...rendered }) {
    const [{ auto_join, auto_join_scheme, ...join }] = storage.raft.retry_join;
    const retry_join = ADDRESSES.map((address) => ({
      ...join,
      leader_api_addr: `https://${address}:8200`,
    }));
    return {
      ...rendered,
      storage: { raft: { ...storage.raft, retry_join } },
      seal: { static: { current_key_id: "test", current_key: KEY } },
      // Vault allows it always.
      unsafe_allow_api_audit_creation: true,
    };
  },
  own: ({ id, address }) => ({
    environment: {
      VAULT_RAFT_NODE_ID: id,
      VAULT_API_ADDR: `https://${address}:8200`,
      VAULT_CLUSTER_ADDR: `https://${address}:8201`,
    },
  }),
};

/** Machines that share a host bind only their own address, and so none gets 127.0.0.2 for DNS. */
export const CONSUL: Agent = {
  kind: "consul",
  tokenHeader: "X-Consul-Token",
  command: ["agent", "-config-dir"],
  adapt(rendered) {
    const addresses = { ...rendered.addresses, dns: undefined };
    const bound = { ...rendered, bind_addr: "0.0.0.0", addresses };
    return isAtLeast("consul", "2.0.3") ? bound : forOldConsul(bound);
  },
  adaptOwn: (written) =>
    isAtLeast("consul", "1.17.0")
      ? written
      : { ...written, acl: { tokens: { ...written.acl.tokens, dns: undefined } } },
  own: ({ id }) => ({ file: { node_name: id, encrypt: KEY } }),
};

/** Consul 1.8 has no sections `tls` and `ui_config`, no gRPC with TLS or limit, and no host metrics. */
function forOldConsul({ tls, addresses, ports, ui_config: _ui, ...rendered }: Json): Json {
  const { verify_incoming, ...files } = tls.defaults;
  return {
    ...rendered,
    ...files,
    limits: rendered.limits && { ...rendered.limits, grpc_max_conns_per_client: undefined },
    telemetry: { ...rendered.telemetry, enable_host_metrics: undefined },
    verify_incoming_rpc: verify_incoming,
    verify_server_hostname: tls.internal_rpc.verify_server_hostname,
    addresses: { https: addresses.https },
    ports: { https: ports.https },
  };
}

/** Nomad without KMS keeps its keyring's key on the disk. Tasks run without Docker. */
export const NOMAD: Agent = {
  kind: "nomad",
  tokenHeader: "X-Nomad-Token",
  command: ["agent", "-config"],
  adapt: ({ keyring: _awskms, client, ...rendered }) => ({
    ...rendered,
    ...(client && {
      consul: { address: "127.0.0.1:8500" },
      client: {
        ...client,
        ...(!isAtLeast("nomad", "2.0.3") && { default_ineligible: undefined }),
        reserved: undefined,
        // Nomad would take the interface of the default route, which a suite's namespace lacks.
        network_interface: "lo",
        options: { "fingerprint.denylist": "env_aws,env_gce,env_azure,env_digitalocean" },
        meta: { ...client.meta, address: "127.0.0.1" },
      },
      plugin: { raw_exec: { config: { enabled: true } } },
    }),
  }),
  own: ({ id }) => ({ file: { name: id, server: { encrypt: KEY } } }),
};

/** Vault itself, or Nomad, with its rendered KMS key in an emulator. */
export function withKms(agent: Agent, port: number): Agent {
  const section = agent.kind === "vault" ? "seal" : "keyring";
  const emulator = { endpoint: `http://localhost:${port}`, access_key: "test", secret_key: "test" };
  return {
    ...agent,
    adapt: (rendered) => ({
      ...agent.adapt(rendered),
      [section]: rendered[section] && { awskms: { ...rendered[section].awskms, ...emulator } },
    }),
  };
}

export interface Running extends Machine {
  /** Asks its API over TLS, with the CA of the cluster and the current token. */
  ask(
    method: HttpRequest["method"],
    path: string,
    body?: object,
  ): Promise<{ status: number; body: Json }>;
  /** What it has logged since its last start. */
  log(): string;
  /** Sends it a signal, and does not wait. */
  signal(name: NodeJS.Signals): void;
  /** Sends it a signal, and waits until it has stopped. */
  stop(signal: NodeJS.Signals): Promise<void>;
  /** Starts it with its files and data, unless it runs. */
  start(): void;
  /** Ends it without a word. */
  kill(): Promise<void>;
}

const YEAR_SECONDS = 31_536_000;

/** Machines on loopback addresses, each with an agent that runs with the configuration that is rendered for EC2. */
export async function startMachines(
  { name, region }: ClusterDeployment,
  { kind, tokenHeader, command, adapt, own }: Agent,
  bin: string,
  rendered: Readonly<Record<"server" | "client", Readonly<Record<string, object>>>>,
) {
  const root = await mkdtemp(join(tmpdir(), `drover-${kind}-`));
  const life = { from: new Date(Date.now() - 60_000), seconds: YEAR_SECONDS };
  const authority = await newAuthority("cluster", life);
  const caFile = join(root, "ca.pem");
  await writeFile(caFile, authority.certificate);
  const running: Running[] = [];
  const machines = {
    /** The CA of their certificates. */
    ca: authority.certificate,
    caFile,
    /** With which the machines are asked. */
    token: undefined as string | undefined,
    start,
    /** What the agents have logged lately. */
    log: () => running.map(({ id, log }) => `${id}:\n${log().slice(-3_000)}`).join("\n"),
    async stop() {
      await Promise.all(running.map((each) => each.kill()));
      await removeAgents(root, []);
    },
  };
  return machines;

  /** @param introduction what only a client is given: texts by their files. @default it is a server */
  async function start(
    id: string,
    address = "",
    introduction?: Readonly<Record<string, string>>,
  ): Promise<Running> {
    const home = join(root, id);
    const folder = join(home, "etc", `${kind}.d`);
    const write = (file: string, text: string) => writeFile(join(folder, file), text);
    await mkdir(join(folder, "tls"), { recursive: true });
    await mkdir(join(home, "opt", kind, "data"), { recursive: true });
    const hosts = certificateNames({ name, region }, "server");
    const names = { commonName: serversName(name), hosts, addresses: [address], uris: [] };
    const { certificate, privateKey } = await issueBy(authority, names, life);
    await write("tls/ca.pem", authority.certificate);
    await write("tls/agent.pem", `${certificate}\n${privateKey}`);
    const adapted = adapt(rendered[introduction ? "client" : "server"][kind]);
    await write("10-cluster.json", onLoopback(adapted, home, address));
    const { file, environment } = own({ id, address });
    if (file) await write("90-own.json", JSON.stringify(file));
    for (const [path, text] of Object.entries(introduction ?? {})) {
      await mkdir(dirname(join(home, path)), { recursive: true });
      await writeFile(join(home, path), text);
    }
    const launch = () => {
      const child = spawn(bin, [...command, folder], {
        cwd: home,
        env: { ...harmless(process.env), HOME: home, CHECKPOINT_DISABLE: "1", ...environment },
        stdio: ["ignore", "pipe", "pipe"],
      });
      return { child, ...watchProcess(child) };
    };
    let agent = launch();
    const transport = createNodeTransport({
      address: `https://${address}:${API_PORTS[kind]}`,
      tls: { ca: authority.certificate, serverName: serversName(name) },
      requestTimeoutSeconds: 10,
      maxSockets: 2,
    });
    const machine = {
      id,
      address,
      log: () => agent.log(),
      async ask(method: HttpRequest["method"], path: string, body?: object) {
        const { token } = machines;
        const answer = await transport.send({
          method,
          path,
          headers: { "Content-Type": "application/json", ...(token && { [tokenHeader]: token }) },
          ...(body && { body: JSON.stringify(body) }),
        });
        const isJson = /^[[{"]/.test(answer.body);
        return { status: answer.status, body: isJson ? JSON.parse(answer.body) : answer.body };
      },
      signal: (name: NodeJS.Signals) => void agent.child.kill(name),
      async stop(signal: NodeJS.Signals) {
        const { child, ended } = agent;
        child.kill(signal);
        await until(ended, { everySeconds: 0.05 });
      },
      start() {
        if (agent.ended()) agent = launch();
      },
      async kill() {
        transport.close();
        await agent.kill();
      },
    };
    running.push(machine);
    return machine;
  }
}

/** A configuration as text, with the paths and addresses of a machine that is a folder and a loopback address. */
export function onLoopback(configuration: object, home: string, address: string): string {
  return JSON.stringify(configuration)
    .replaceAll(/"provider=aws[^"]+"/g, ADDRESSES.map((each) => `"${each}"`).join())
    .replaceAll(/"\/(etc|opt)\//g, `"${home}/$1/`)
    .replaceAll(/0\.0\.0\.0|127\.0\.0\.1|\{\{ GetPrivateIP \}\}/g, address)
    .replaceAll(/https:\/\/servers\.[\w-]+\.internal/g, `https://${ADDRESSES[0]}`);
}

/**
 * Before 1.15, Consul chooses its first token itself. This then makes the one that was asked for,
 * and so answers as newer versions do. Nothing else differs.
 */
export function choosingItsToken(transport: Transport): Transport {
  return {
    ...transport,
    async send(request, timeout) {
      const answer = await transport.send(request, timeout);
      const isBootstrap = request.path === "/v1/acl/bootstrap" && answer.status === 200;
      if (!isBootstrap || isAtLeast("consul", "1.15.0")) return answer;
      const { SecretID: own } = JSON.parse(answer.body) as { SecretID: string };
      const { BootstrapSecret: SecretID } = JSON.parse(request.body ?? "{}");
      const body = JSON.stringify({ SecretID, Policies: [{ Name: "global-management" }] });
      const headers = { "X-Consul-Token": own };
      return transport.send({ method: "PUT", path: "/v1/acl/token", headers, body }, timeout);
    },
  };
}

/** Waits for a value from servers that may not answer yet. A failure shows their log. */
export function untilAnswer<Value>(
  what: string,
  read: () => Promise<Value | false | undefined>,
  log: () => string,
  withinMinutes?: number,
): Promise<Value> {
  const answer = async () => (await read()) || Promise.reject(new Error("there is none yet"));
  return eventually(answer, { withinSeconds: withinMinutes && withinMinutes * 60 }).catch(
    (cause) => {
      throw new Error(`no ${what}: ${cause}\n${log()}`, { cause });
    },
  );
}
