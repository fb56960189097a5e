import { rootCredentials } from "../../core/contracts/stored/first-start.ts";
import {
  PRODUCTS,
  type Product,
  type Snapshot,
  snapshotAgeWarning,
  TITLES,
} from "../../core/contracts/stored/snapshots.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { restoreVersionRefusal } from "../../core/contracts/versions.ts";
import { again, next, type Result } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { NEXT_MINUTE, type Start, type VaultServer } from "./ports.ts";

/*
 * Empty servers are restored from their snapshots before any other step touches them. Each restore uses a temporary token
 * that only empty servers accept as their bootstrap token, and that the snapshot then erases. So no wrong response, crash or
 * late invocation can make Drover overwrite a cluster that has data, or restore a cluster twice.
 */

/** Stops a rebuild that lacks a root credential. A generated one would not fit the snapshots. */
export async function checkRetainedSecrets(pass: Start): Promise<Result<never>> {
  if (!pass.isRebuilt || pass.record.completedAt) return next;
  for (const { secret, field } of rootCredentials(pass.names)) {
    if (!(await pass.ports.secrets.read(secret))?.[field])
      return pass.stop(`the rebuild needs the former ${field} in secret ${secret}`);
  }
  return next;
}

/** Restores Consul or Nomad, if its servers are empty and there is a snapshot. */
export async function restoreAcls(
  product: "consul" | "nomad",
  pass: Start,
): Promise<Result<never>> {
  const { ports, names } = pass;
  const servers = ports[product];
  if (await servers.isBootstrapped()) return next;
  const secret = names[`${product}ManagementToken`];
  const wrongToken = `${TITLES[product]} has data, but does not know the token in secret ${secret}: ${FIX_TOKEN}`;
  // An operator who has lost the management token resets the ACL bootstrap, and servers with data then accept a bootstrap
  // too. If Drover's own token is valid, the servers have data.
  const droverSecret = await ports.secrets.read(names[`${product}Token`]);
  if (await servers.knows(droverSecret?.token)) return pass.stop(wrongToken);
  const snapshot = await findSnapshot(product, pass);
  if (!snapshot) return withoutSnapshot(product, pass);
  const refusal = product === PRODUCTS[0] && (await checkSnapshotVersions(pass));
  if (refusal) return pass.stop(refusal);
  const token = (await ports.secrets.read(names.restoreTokens))?.[product];
  if (!token)
    return pass.stop(`secret ${names.restoreTokens} needs a UUID in its field ${product}`);
  const wasKnown = await servers.knows(token);
  if (!wasKnown && !(await servers.bootstrap(token))) return pass.stop(wrongToken);
  if (product === "consul") {
    await pass.sawNewServers();
    const join = await joinClients(token, pass);
    // The join is not forwarded to the leader, and a follower denies it until it has applied the bootstrap.
    if (join === "denied" && !wasKnown)
      return again(NEXT_MINUTE, "a new Consul server does not know the temporary token yet");
    await pass.save({ hasJoinedClients: join === "done" });
  }
  await restore(snapshot, (file) => servers.restore(token, file), pass);
  return next;
}

/**
 * Joins the new servers to the clients' gossip pool before the restore. Otherwise the restored Consul would deregister
 * the clients and their services, and the clients' Consul agents would need a restart, during which their checks fail.
 * A denied join is retried once. After any other failure the restore continues.
 */
async function joinClients(token: string, { ports }: Start): Promise<"done" | "denied" | "failed"> {
  try {
    const clients = await ports.someClients();
    await Promise.any(clients.map((address) => ports.consul.join(token, address)));
    return "done";
  } catch (error) {
    const all: unknown[] = error instanceof AggregateError ? error.errors : [error];
    if (!all.every((each) => each instanceof PortError))
      throw all.find((each) => !(each instanceof PortError));
    return all.some(({ system, kind }) => system === "consul" && kind === "denied")
      ? "denied"
      : "failed";
  }
}

const FIX_TOKEN = "store a valid token there (after a restore: one from the time of the snapshot)";

/** Restores Vault. Vault has to be initialised first, and the resulting root token serves as the temporary token. */
export async function restoreVault(pass: Start): Promise<Result<never>> {
  const { ports, names, record } = pass;
  const servers = await ports.vault.servers();
  const isEmpty = !servers.some(({ isInitialised }) => isInitialised);
  if (!isEmpty && !record.restoring) return next;
  // If the machines were lost, Consul's data would be gone too. So the real Vault may be on servers that DNS does not list.
  if (record.completedAt && !record.restoring) {
    pass.record = { ...record, wasVaultEmpty: true };
    return pass.stop(
      'Vault is empty, although Consul has its data: if Vault is lost, run "drover restore"',
    );
  }
  const snapshot = await findSnapshot("vault", pass);
  if (!snapshot) return isEmpty ? withoutSnapshot("vault", pass) : next;
  const tokens = await ports.secrets.read(names.restoreTokens);
  if (isEmpty) {
    await pass.save({ restoring: "servers" });
    const server = await pass.chooseVaultServer(servers);
    const { rootToken } = await server.initialise();
    await ports.secrets.put(names.restoreTokens, { ...tokens, vault: rootToken });
    pass.did(`initialised Vault at ${server.address}, so that a snapshot can be restored`);
  }
  const active = servers.find(({ isActive }) => isActive);
  if (!active) return again(NEXT_MINUTE, "no Vault server is active yet");
  const token = tokens?.vault;
  if (token && (await active.knows(token))) {
    // A server that joins after the restore may get a TLS key that the leader does not use yet (hashicorp/vault#31742).
    const late = servers.find(({ isSealed }) => isSealed);
    if (late)
      return again(NEXT_MINUTE, `Vault at ${late.address} has not joined the raft cluster yet`);
    // After a restore, a raft entry tells the followers to load the snapshot's keys. A leader that is the only voter commits
    // that entry at once, so a follower can miss it, and then can't decrypt anything (seen with Vault 2.0.1).
    const { voters } = await active.countVoters(token);
    if (voters < servers.length) {
      return again(
        NEXT_MINUTE,
        `not all Vault servers are healthy voters yet (${voters} of ${servers.length})`,
      );
    }
    await restore(snapshot, (file) => active.restore(token, file), pass);
    return again(NEXT_MINUTE, "Vault is loading its snapshot");
  }
  return checkRestoredVault(active, pass);
}

/** Vault has the cluster's data if it knows the stored root token. */
async function checkRestoredVault(active: VaultServer, pass: Start): Promise<Result<never>> {
  const { ports, names, record } = pass;
  // Anybody in the VPC can initialise the Vault of new servers. Drover must not send the stored root token to such a
  // Vault, whose owner could read the token in the audit log.
  if (record.lastRestored === "consul" && !(await ports.nomad.isBootstrapped())) {
    const why = "the new Vault is initialised, but Drover does not have its temporary root token";
    return pass.stop(`${why}: run "drover restore" to begin again with new servers`);
  }
  const { rootToken } = (await ports.secrets.read(names.vaultKeys)) ?? {};
  if (rootToken && (await active.knows(rootToken))) return next;
  return pass.stop(`Vault does not know the root token in secret ${names.vaultKeys}: ${FIX_TOKEN}`);
}

/**
 * Restarts Vault on all servers after a restore. A running Vault keeps its raft TLS key if the restored keyring has the same
 * term, which is the case until a cluster's first daily rotation. New servers get the restored key, and can't join
 * (hashicorp/vault#31742). A restart loads the stored keyring. All servers restart together, because a restarted server can't
 * talk to servers with the old key either.
 */
export async function restartVault(pass: Start): Promise<Result<never>> {
  const { restoring, lastRestored, isVaultRestarted } = pass.record;
  if (restoring !== "servers" || lastRestored !== "vault") return next;
  if (isVaultRestarted) return awaitVaultVoters(pass);
  await pass.ports.restartVault();
  pass.did("told the servers to restart Vault, so that it accepts new servers");
  await pass.save({ isVaultRestarted: true, vaultRestartedAt: pass.now });
  return again(NEXT_MINUTE, "Vault is restarting");
}

/** After this time the restore continues: Vault has a quorum, and Nomad's restore must not wait for one follower. */
const RESTART_SECONDS = 300;

async function awaitVaultVoters(pass: Start): Promise<Result<never>> {
  const { ports, names, record, now } = pass;
  const active = (await ports.vault.servers()).find(({ isActive }) => isActive);
  if (!active) return again(NEXT_MINUTE, "no Vault server is active yet");
  const { rootToken = "" } = (await ports.secrets.read(names.vaultKeys)) ?? {};
  const { voters, peers } = await active.countVoters(rootToken);
  if (voters === peers) return next;
  const why = `only ${voters} of ${peers} Vault servers are healthy voters after the restart`;
  if (secondsBetween(record.vaultRestartedAt ?? new Date(0), now) < RESTART_SECONDS)
    return again(NEXT_MINUTE, why);
  pass.saw(`${why}; the restore continues: run "systemctl restart vault" on all servers together`);
  return next;
}

/** Agents discover servers only at startup, so they keep contacting the lost servers until restarted. Tasks keep running. */
export async function restartClients(pass: Start): Promise<Result<never>> {
  if (pass.record.restoring !== "servers") return next;
  await pass.ports.restartClients(pass.record.hasJoinedClients ? "nomad" : "consul nomad");
  pass.did("told the clients to restart their agents, so that they find the new servers");
  await pass.save({
    restoring: "set-up",
    allocationCheck: { since: pass.now, needsRestart: false },
  });
  return next;
}

/** Counted from the clients' restart. `min`: time to load their allocations. `max`: Drover gives up on unresponsive clients. */
const CLIENT_SECONDS = { min: 30, max: 900 };

/**
 * Replaces the allocations that ended after the snapshot. The restored servers list them as running, and a client reports the
 * end again only after it has garbage-collected the allocation and has been restarted.
 */
export async function replaceEndedAllocations(pass: Start): Promise<void> {
  const { ports, now } = pass;
  const check = pass.record.allocationCheck;
  if (!check || secondsBetween(check.since, now) < CLIENT_SECONDS.min) return;
  if (secondsBetween(check.since, now) >= CLIENT_SECONDS.max) {
    pass.saw(
      "Drover could not check the restored allocations on every client: Nomad may list some as running although their tasks have ended",
    );
    return pass.save({ allocationCheck: undefined, waiting: undefined });
  }
  if ((await ports.control.mode()) !== "act") return;
  await pass.save({ allocationCheck: { ...check, needsRestart: true }, lease: pass.longLease });
  const { stopped, failure } = await ports.nomad.stopEndedAllocations();
  if (stopped.length > 0)
    pass.did(`stopped ${listed(stopped)} for rescheduling: the tasks had ended since the snapshot`);
  if (stopped.length > 0 || check.needsRestart) await ports.restartClients("nomad");
  if (failure) pass.saw(`a client could not be asked about its allocations: ${failure}`);
  await pass.save({
    allocationCheck: failure ? { ...check, needsRestart: false } : undefined,
    // `drover history --follow` ends when it sees the journal line of the wait. Clearing `waiting` writes that line
    // again after the new lines.
    ...(pass.lines.length > 0 && { waiting: undefined }),
  });
}

function findSnapshot(product: Product, { ports, record }: Start): Promise<Snapshot | undefined> {
  return ports.snapshots.newest(product, record.chosen?.notAfter);
}

/** Checks all three snapshots before the first is restored. */
async function checkSnapshotVersions(pass: Start): Promise<string | undefined> {
  for (const product of PRODUCTS) {
    const snapshot = await findSnapshot(product, pass);
    const takenBy = snapshot && (await pass.ports.snapshots.takenBy(snapshot));
    const servers = takenBy ? await pass.ports.serverVersions() : [];
    const why = servers
      .map((versions) => restoreVersionRefusal(product, takenBy, versions))
      .find(Boolean);
    if (why) return why;
  }
  return undefined;
}

/** A cluster that never had data starts empty. A cluster that had data must not silently start empty. */
function withoutSnapshot(product: Product, pass: Start): Result<never> {
  if (!pass.isRebuilt && !pass.record.completedAt && !pass.record.chosen) return next;
  const why = `${TITLES[product]} does not have its data, and there is no snapshot to restore`;
  return pass.stop(`${why}: see "Begin with an empty cluster" in docs/tasks/first-start.md`);
}

async function restore(
  snapshot: Snapshot,
  send: (file: string) => Promise<void>,
  pass: Start,
): Promise<void> {
  const { product } = snapshot;
  // Compared before the first restore, because snapshot-servers may later store newer snapshots of restored products.
  if (product === PRODUCTS[0]) await compareAges(pass);
  await pass.save({
    restoring: "servers",
    lastRestored: product,
    isVaultRestarted: undefined,
    lease: pass.longLease,
  });
  await pass.ports.snapshots.withFile(snapshot, send);
  pass.did(`restored ${TITLES[snapshot.product]} from its snapshot of ${formatTime(snapshot.at)}`);
}

async function compareAges(pass: Start): Promise<void> {
  const found = await Promise.all(PRODUCTS.map((product) => findSnapshot(product, pass)));
  const why = snapshotAgeWarning(found.filter((each) => each !== undefined));
  if (why) pass.saw(why);
}
