import { createHash } from "node:crypto";
import { readFile, writeFile } from "node:fs/promises";
import { basename } from "node:path";
import { buffer } from "node:stream/consumers";
import { gzipSync } from "node:zlib";
import { pack } from "tar-stream";
import * as z from "zod";
import {
  type HttpRequest,
  type HttpResponse,
  type Transport,
  TransportError,
} from "../core/clients/http/transport.ts";
import { type Product, SNAPSHOT_PATHS } from "../core/contracts/stored/snapshots.ts";
import { VirtualClock } from "./clock.ts";
import { ConsulModel } from "./consul/model.ts";
import { inProcessConsul, inProcessNomad, inProcessVault } from "./in-process.ts";
import { NomadModel } from "./nomad/model.ts";
import { VaultModel } from "./vault/model.ts";

const AUTOPILOT = "/v1/sys/storage/raft/autopilot/state";
const AwsRole = z.object({ token_policies: z.array(z.string()) });

/**
 * New servers as models: one of Consul and of Nomad, three of Vault. They can be lost and restored. A snapshot is an
 * archive as real servers write it, but it stands for the model itself, with its later changes, and any valid token may
 * take it. What snapshots contain and which policies they need is tested on real servers.
 */
export class NewModels {
  readonly clock = new VirtualClock();
  #seeds = 0;
  consul = new ConsulModel(this.clock, this.#empty());
  nomad = new NomadModel(this.clock, this.#empty());
  readonly vaults = new Map<string, VaultModel>();
  readonly addresses = {
    "consul.test": ["10.0.0.1"],
    "vault.test": ["10.0.0.1", "10.0.0.2", "10.0.0.3"],
  };
  readonly config = {
    nomad: { address: "https://nomad.test:4646", tokenSecret: "test/nomad-token" },
    consul: { address: "https://consul.test:8501", tokenSecret: "test/consul-token" },
    vault: { address: "https://vault.test:8200", login: { method: "aws", role: "drover" } },
  } as const;
  /** The products that were restored, in order. */
  readonly restored: Product[] = [];
  /** The addresses of the Consul clients that answer, and whether the servers have joined one while they were empty. */
  readonly gossip = { clients: new Set<string>(), isJoined: false };
  /** So many of the next joins reach a Consul follower that has not applied the bootstrap yet. */
  joinsAtLateFollower = 0;
  /** The addresses of Vault followers that do not run. */
  readonly stoppedVaults = new Set<string>();
  /** The addresses of Vault servers that have joined and are unsealed, and that autopilot has not promoted yet. */
  readonly #nonVoters = new Set<string>();
  /** The models by their archive. */
  readonly #snapshots = new Map<string, ConsulModel | NomadModel | VaultModel>();

  constructor() {
    this.replaceVaults();
  }

  /** All machines are lost, and empty ones take their place. */
  replaceAll(): void {
    this.consul = new ConsulModel(this.clock, this.#empty());
    this.nomad = new NomadModel(this.clock, this.#empty());
    this.replaceVaults();
  }

  /** @param model that all of them are. @default each is empty */
  replaceVaults(model?: VaultModel): void {
    this.#nonVoters.clear();
    for (const address of this.addresses["vault.test"]) {
      this.vaults.set(address, model ?? new VaultModel(this.clock, this.#empty()));
    }
  }

  /** Each of them is a cluster of its own. */
  get initialised(): VaultModel[] {
    return [...new Set(this.vaults.values())].filter(({ isInitialised }) => isInitialised);
  }

  /** New servers join one that is initialised. They vote after the next wait. */
  wait = async () => {
    this.#nonVoters.clear();
    const [first] = this.initialised;
    for (const [address, { isInitialised }] of this.vaults) {
      if (!first || isInitialised) continue;
      this.vaults.set(address, first);
      this.#nonVoters.add(address);
    }
  };

  transportTo = (product: Product, address: string): Transport => ({
    address,
    send: (request) => this.#answer(product, new URL(address).hostname, request),
    close() {},
  });

  async stop() {}

  #empty() {
    return { isNew: true, seed: ++this.#seeds };
  }

  async #answer(product: Product, host: string, request: HttpRequest): Promise<HttpResponse> {
    const [first = ""] = this.addresses["vault.test"];
    const vault = this.vaults.get(host) ?? this.vaults.get(first);
    if (!vault) throw new Error(`there is no Vault at ${host}`);
    if (product === "vault" && this.stoppedVaults.has(host))
      throw new TransportError(`${host}: connection refused`);
    const { consul, nomad } = this;
    const server = {
      consul: inProcessConsul(consul),
      nomad: inProcessNomad(nomad),
      vault: inProcessVault(vault),
    }[product];
    const { path, headers, body = "{}" } = request;
    if (path.startsWith("/v1/agent/join/")) {
      if (this.joinsAtLateFollower-- > 0)
        return answer(
          403,
          "ACL system must be bootstrapped before making any requests that require authorization: ACL not found",
        );
      if (!this.gossip.clients.has(basename(path)))
        return answer(500, "Failed to join: i/o timeout");
      this.gossip.isJoined = !this.restored.includes("consul");
      return answer(200, {});
    }
    if (path === "/v1/sys/leader") return answer(200, { leader_address: `https://${first}:8200` });
    if (path.startsWith("/v1/sys/health") && this.vaults.has(host)) {
      const health = await server.send(request);
      const active = [...this.vaults].find(([, each]) => each === vault)?.[0];
      return host === active
        ? health
        : answer(health.status, { ...JSON.parse(health.body), standby: true });
    }
    if (path === "/v1/auth/aws/login") {
      const role = AwsRole.safeParse(vault.kept.get(`auth/aws/role/${JSON.parse(body).role}`)).data;
      if (!role) return answer(403, { errors: ["permission denied"] });
      return answer(200, {
        auth: {
          client_token: vault.createToken({
            policies: ["default", ...role.token_policies],
            ttlSeconds: 900,
          }),
          lease_duration: 900,
        },
      });
    }
    if (path !== SNAPSHOT_PATHS[product] && path !== AUTOPILOT) return server.send(request);
    const self = product === "vault" ? "/v1/auth/token/lookup-self" : "/v1/acl/token/self";
    if ((await server.send({ method: "GET", path: self, headers })).status !== 200)
      return answer(403, "Permission denied");
    if (path === AUTOPILOT) return this.#autopilotState(vault);
    if (!request.responseFile) return this.#restore(product, request);
    const archive = await snapshotArchive(`snapshot ${++this.#seeds}`);
    this.#snapshots.set(archive.toString("hex"), { consul, nomad, vault }[product]);
    await writeFile(request.responseFile, archive);
    return answer(200, "");
  }

  #autopilotState(vault: VaultModel): HttpResponse {
    const members = [...this.vaults.keys()].filter((id) => this.vaults.get(id) === vault);
    const leader = members.find((id) => !this.#nonVoters.has(id));
    const servers = members.map((id) => {
      const suffrage = this.#nonVoters.has(id) ? "non-voter" : "voter";
      const status = id === leader ? "leader" : suffrage;
      return [id, { id, address: `${id}:8201`, healthy: !this.stoppedVaults.has(id), status }];
    });
    return answer(200, { data: { servers: Object.fromEntries(servers) } });
  }

  async #restore(product: Product, { bodyFile = "" }: HttpRequest): Promise<HttpResponse> {
    const model = this.#snapshots.get(await readFile(bodyFile, "hex"));
    if (!model) return answer(500, "failed to read snapshot file");
    if (model instanceof ConsulModel) this.consul = model;
    else if (model instanceof NomadModel) this.nomad = model;
    else this.replaceVaults(model);
    this.restored.push(product);
    return answer(200, "");
  }
}

function answer(status: number, body: unknown): HttpResponse {
  return { status, headers: {}, body: JSON.stringify(body) };
}

/** An archive as the servers write it. @param changed files that differ from a good one, or are missing. */
export async function snapshotArchive(
  state: string,
  changed: Readonly<Record<string, string | undefined>> = {},
): Promise<Buffer> {
  const data = { "meta.json": "{}", "state.bin": state };
  const sums = Object.entries(data).map(
    ([name, text]) => `${createHash("sha256").update(text).digest("hex")}  ${name}\n`,
  );
  const files = { ...data, SHA256SUMS: sums.join(""), "SHA256SUMS.sealed": "sealed", ...changed };
  const archive = pack();
  for (const [name, text] of Object.entries(files)) if (text) archive.entry({ name }, text);
  archive.finalize();
  return gzipSync(await buffer(archive));
}
