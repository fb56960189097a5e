import { PRODUCTS, type Product } from "../contracts/stored/snapshots.ts";
import { compareVersions, type Versions, versionChangeRefusal } from "../contracts/versions.ts";
import { PortError } from "../engine/ports/index.ts";
import { peerOf, type Quorum, type Raft, type Server } from "./quorum.ts";

/** What a server runs according to autopilot, or else what it was launched to install. */
export function versionsOn({ instanceId, versions }: Server, { rafts }: Quorum): Versions {
  const shown = rafts.map((raft) => [raft.product, peerOf(raft, instanceId)?.version]);
  return { ...versions, ...Object.fromEntries(shown.filter(([, version]) => version)) };
}

/**
 * Why a server with these versions may not join. If no server has data, any versions may join: the restore then checks them
 * against the snapshots.
 */
export async function checkVersionsMayJoin(
  quorum: Quorum,
  wanted: Versions = {},
): Promise<string | undefined> {
  const servers = quorum.servers
    .filter(({ hasData }) => hasData)
    .map((each) => versionsOn(each, quorum));
  const isNew = (product: Product): boolean =>
    Boolean(wanted[product]) && servers.some((each) => each[product] !== wanted[product]);
  if (!PRODUCTS.some(isNew)) return undefined;
  const unreadable = PRODUCTS.find(
    (product) =>
      wanted[product] && quorum.readErrors[product] && !servers.some((each) => each[product]),
  );
  if (unreadable)
    return `the servers' versions can't be read: ${quorum.readErrors[unreadable]?.why}`;
  const clients = [...(await readClientVersions(quorum))].flatMap(([product, versions = []]) =>
    versions.map((version) => ({ [product]: version })),
  );
  return versionChangeRefusal({ running: { servers, clients }, wanted });
}

export type ClientVersions = ReadonlyMap<Product, readonly string[] | undefined>;

/** A product's entry is undefined if its client list can't be read: a slow list must not block replacing a lost server. */
export async function readClientVersions({ rafts }: Quorum): Promise<ClientVersions> {
  const reads = rafts.map(async ({ product, agent }) => {
    const versions = await agent.clientVersions().catch((error: unknown) => {
      if (!(error instanceof PortError)) throw error;
      return undefined;
    });
    return [product, versions] as const;
  });
  return new Map(await Promise.all(reads));
}

/** The names of the voters whose version is below the leader's. */
export function olderVoters({ peers }: Raft): string[] {
  const leading = peers.find(({ leader }) => leader)?.version ?? "";
  return peers
    .filter(({ voter, version = "" }) => voter && compareVersions(version, leading) < 0)
    .map(({ name }) => name);
}

/** Vault chooses its next active server itself, and must never fail over to an older version. */
export function checkVaultFailoverVersion({ rafts }: Quorum, id: string): string | undefined {
  const vault = rafts.find((raft) => raft.product === "vault" && peerOf(raft, id)?.leader);
  const [older] = vault ? olderVoters(vault) : [];
  return (
    older &&
    `its Vault is active, and the older Vault on ${older} could take over: roll the older servers first`
  );
}
