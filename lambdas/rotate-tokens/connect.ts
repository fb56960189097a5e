import { SSMClient } from "@aws-sdk/client-ssm";
import { readParameter } from "../../core/clients/aws/parameter-store.ts";
import { once } from "../../core/clients/cache.ts";
import type { ConsulOptions } from "../../core/clients/consul/index.ts";
import type { VaultSession } from "../../core/clients/vault/session.ts";
import { allServers, mintingServers, otherVaults } from "../../core/contracts/config/minting.ts";
import type { RotationName } from "../../core/contracts/config/rotation.ts";
import { issuedBy } from "../../core/contracts/config/vault-ca.ts";
import { type TrustedCa, trustedCas } from "../../core/contracts/config/watched.ts";
import type { Wiring } from "../runtime/compose.ts";
import { consulOptions, nomadOptions, openVault, openVaultAt } from "../runtime/connect.ts";
import { type AclSession, createConsulSession, createNomadSession } from "./clients/sessions.ts";
import type { WatchServers } from "./clients/watched.ts";
import {
  consulGossipKey,
  nomadGossipKey,
  nomadRootKey,
  vaultBarrierKey,
} from "./kinds/cluster-keys.ts";
import { consulTokenKind } from "./kinds/consul-token.ts";
import { nomadTokenKind } from "./kinds/nomad-token.ts";
import { vaultCaKind } from "./kinds/vault-ca.ts";
import { vaultCertificateKind } from "./kinds/vault-certificate.ts";
import { vaultSecretIdKind } from "./kinds/vault-secret-id.ts";
import { vaultTokenKind } from "./kinds/vault-token.ts";
import type { RotationPorts } from "./ports.ts";

/** Sessions with the servers that rotations use. A server that no rotation uses is undefined. */
interface MintingServers {
  readonly vault: VaultSession | undefined;
  /** The Vaults that rotations name in `server`. */
  readonly otherVaults: ReadonlyMap<RotationName, VaultSession>;
  readonly consul: (AclSession & { readonly options: ConsulOptions }) | undefined;
  readonly nomad: AclSession | undefined;
}

/** @param wiring configured with the tokens that may create credentials (`withRotationCredentials`). */
export async function connectMintingServers(wiring: Wiring): Promise<MintingServers> {
  const needed = mintingServers(wiring.config);
  const vault = needed.includes("vault") ? await openVault(wiring) : undefined;
  const consul = needed.includes("consul") ? await consulOptions(wiring, vault) : undefined;
  const others = otherVaults(wiring.config).map(
    async ({ rotation, section, server }) =>
      [rotation, await openVaultAt(server, wiring, section)] as const,
  );
  return {
    vault,
    otherVaults: new Map(await Promise.all(others)),
    consul: consul && { ...createConsulSession(consul), options: consul },
    nomad: needed.includes("nomad")
      ? createNomadSession(await nomadOptions(wiring, vault))
      : undefined,
  };
}

/** Maps each rotation to the strategy of its kind. The strategies share one client per server. */
export function createKinds(servers: MintingServers, wiring: Wiring): RotationPorts["kindOf"] {
  const { consul, nomad } = servers;
  const { config, clock } = wiring;
  const deployment = config.name;
  return (rotation) => {
    const vault = () => vaultOf(servers, rotation.name);
    switch (rotation.kind) {
      case "vault-token":
        return vaultTokenKind({ session: vault(), rotation, deployment, clock });
      case "vault-secret-id":
        return vaultSecretIdKind({ session: vault(), rotation, deployment });
      case "vault-certificate":
        return vaultCertificateKind({ session: vault(), rotation, deployment, clock });
      case "vault-ca": {
        const certificates = issuedBy(rotation, config);
        const ownTrust = () => readTrustedCas(wiring);
        return vaultCaKind({
          session: vault(),
          rotation,
          deployment,
          clock,
          certificates,
          ownTrust,
        });
      }
      case "vault-barrier-key":
        return vaultBarrierKey(vault());
      case "consul-token":
        return consulTokenKind({ session: requireServer(consul), rotation, deployment });
      case "consul-gossip-key":
        return consulGossipKey(requireServer(consul), clock);
      case "nomad-token":
        return nomadTokenKind({ session: requireServer(nomad), rotation, deployment, clock });
      case "nomad-gossip-key":
        return nomadGossipKey(requireServer(nomad), clock);
      case "nomad-root-key":
        return nomadRootKey(requireServer(nomad));
    }
  };
}

/** The Vault on which a rotation creates its credentials. */
export function vaultOf({ vault, otherVaults }: MintingServers, name: RotationName): VaultSession {
  return requireServer(otherVaults.get(name) ?? vault);
}

/** The CAs with which Drover verifies servers, from the configuration and from SSM parameters. */
async function readTrustedCas({ config, openClient }: Wiring): Promise<readonly TrustedCa[]> {
  const found = [...trustedCas(config)];
  for (const { section, server } of allServers(config)) {
    const name = server.tls?.caParameter;
    const pem = name && (await readParameter(openClient(SSMClient), name));
    if (pem) found.push({ pem, fields: [`${section}.tls.caParameter`] });
  }
  return found;
}

/** Validation ensures that the configuration describes every server whose credentials are rotated or watched. */
function requireServer<Server>(server: Server | undefined): Server {
  if (server) return server;
  throw new Error("rotate: needs a server that the configuration does not describe");
}

/**
 * The servers for checking the expiry of credentials that are not rotated. The rotations' sessions are reused. Other servers
 * are connected on first use, so that a failure to connect does not affect rotations.
 */
export function watchServers(wiring: Wiring, opened: MintingServers): WatchServers {
  const nomad = once(
    async () => opened.nomad ?? createNomadSession(await nomadOptions(wiring, undefined)),
  );
  const consul = once(async () => {
    if (opened.consul) return opened.consul;
    const options = await consulOptions(wiring, undefined);
    return createConsulSession(requireServer(options));
  });
  const vault = once(async () => requireServer(opened.vault ?? (await openVault(wiring))));
  return { nomad, consul, vault: async (name) => (name ? vaultOf(opened, name) : vault()) };
}
