import * as z from "zod";
import { KEYRING_PATH } from "../../../core/clients/consul/api.ts";
import { Time } from "../../../core/clients/http/api.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import type { AclSession } from "../clients/sessions.ts";
import type { ClusterManagedKey, Kind } from "../ports.ts";
import { gossipKind, type Keyring, type Pool } from "./gossip.ts";

/** Member counts by gossip key. A count must never fail to parse: the error would name its field, which is the key. */
const KeyCounts = z
  .record(z.string(), z.number().catch(0))
  .nullish()
  .transform((counts) => new Map(Object.entries(counts ?? {})));

const Keys = z.array(
  z.object({
    KeyID: z.string(),
    State: z.string(),
    /** In nanoseconds. That exceeds the precision of a JavaScript number, but is close enough. */
    CreateTime: z.number(),
  }),
);

const ConsulKeyrings = z
  .array(
    z.object({
      WAN: z.boolean(),
      Datacenter: z.string(),
      Segment: z.string().nullish(),
      Keys: KeyCounts,
      PrimaryKeys: KeyCounts,
      NumNodes: z.number(),
    }),
  )
  .min(1);

const CONSUL_METHODS = { install: "POST", use: "PUT", remove: "DELETE" } as const;

/** The key of Consul's gossip, in the WAN and in every datacenter and segment that the server reaches. */
export function consulGossipKey({ forKeyring: http }: AclSession, clock: Clock): Kind {
  const keyring: Keyring = {
    system: "consul",
    async pools() {
      const found = await http.read({ method: "GET", path: KEYRING_PATH }, ConsulKeyrings);
      if (found) return found.value.map(poolOf);
      throw new PortError(
        "consul",
        "invalid",
        `GET ${KEYRING_PATH}: the server returned no gossip keyring`,
      );
    },
    async change(what, Key) {
      const method = CONSUL_METHODS[what];
      await http.send({ method, path: KEYRING_PATH, body: { Key }, secrets: [Key] });
    },
  };
  return gossipKind(keyring, clock);
}

function poolOf(listed: z.infer<typeof ConsulKeyrings>[number]): Pool {
  const { WAN, Datacenter, Segment, Keys, PrimaryKeys, NumNodes } = listed;
  const lan = Segment ? `segment ${Segment} of ${Datacenter}` : `the LAN of ${Datacenter}`;
  return { name: WAN ? "the WAN" : lan, members: NumNodes, keys: Keys, primaries: PrimaryKeys };
}

const GOSSIP_KEYS = { method: "GET", path: "/v1/agent/keyring/list" } as const;

const NomadKeyring = z.object({ Keys: KeyCounts, NumNodes: z.number() });

/**
 * The gossip key of Nomad's servers. Nomad does not report which key is the primary. A successful `use` shows that all servers
 * use the key, and no server removes the key that it encrypts with.
 */
export function nomadGossipKey({ forKeyring: http }: AclSession, clock: Clock): Kind {
  const keyring: Keyring = {
    system: "nomad",
    async pools() {
      const found = await http.read(GOSSIP_KEYS, NomadKeyring);
      if (!found) {
        throw new PortError(
          "nomad",
          "invalid",
          `GET ${GOSSIP_KEYS.path}: the server returned no gossip keyring`,
        );
      }
      const { Keys: keys, NumNodes } = found.value;
      return [{ name: "Nomad's servers", members: NumNodes, keys, primaries: undefined }];
    },
    async change(what, Key) {
      const path = `/v1/agent/keyring/${what}`;
      await http.send({ method: "PUT", path, body: { Key }, secrets: [Key] });
    },
  };
  return gossipKind(keyring, clock);
}

const ROOT_KEYS = { method: "GET", path: "/v1/operator/keyring/keys" } as const;
const NANOSECONDS_A_MILLISECOND = 1e6;

/**
 * The key with which Nomad encrypts variables and signs workload identities. Former keys stay as long as something needs them.
 * Each call of `rotate` creates another key, so the request is not retried.
 */
export function nomadRootKey({ http }: AclSession): ClusterManagedKey {
  return {
    async newest() {
      const found = await http.read(ROOT_KEYS, Keys);
      const active = found?.value.find(({ State }) => State === "active");
      if (!active)
        throw new PortError("nomad", "invalid", `GET ${ROOT_KEYS.path}: no key is active`);
      const createdAt = new Date(active.CreateTime / NANOSECONDS_A_MILLISECOND);
      return { id: active.KeyID, createdAt };
    },
    async rotate() {
      await http.send({ method: "POST", path: "/v1/operator/keyring/rotate" });
    },
  };
}

const STATUS = { method: "GET", path: "/v1/sys/key-status" } as const;
const StatusReading = z.object({
  data: z.object({ term: z.number(), install_time: Time }),
});

/**
 * The key with which Vault encrypts its storage. It is server-wide, so Vault refuses a session with a namespace. Each call of
 * `rotate` creates another key, so the request is not retried.
 */
export function vaultBarrierKey({ http }: VaultSession): ClusterManagedKey {
  return {
    async newest() {
      const found = await http.read(STATUS, StatusReading);
      if (!found)
        throw new PortError(
          "vault",
          "invalid",
          `GET ${STATUS.path}: Vault returned no encryption key status`,
        );
      const { term, install_time } = found.value.data;
      return { id: String(term), createdAt: install_time };
    },
    async rotate() {
      await http.send({ method: "POST", path: "/v1/sys/rotate" });
    },
  };
}
