import { randomBytes } from "node:crypto";
import { type Message, misrouted } from "../../core/contracts/events/messages.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { SET_UP } from "../../core/contracts/stored/first-start.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import {
  again,
  type Decision,
  isLeased,
  next,
  type PassEnd,
  type Result,
  runPass,
  runSteps,
  takeLease,
  type Work,
  waitFor,
} from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { reconcileLogins } from "./logins.ts";
import { type FirstStartRecord, NEXT_MINUTE, type Part, Start, type Starter } from "./ports.ts";
import {
  checkRetainedSecrets,
  replaceEndedAllocations,
  restartClients,
  restartVault,
  restoreAcls,
  restoreVault,
} from "./restore.ts";
import { apply, keepUpToDate, vaultParts } from "./upkeep.ts";

interface Step {
  readonly name: string;
  run(pass: Start): Promise<Result<never>>;
}

/** The steps that turn new servers into a cluster. Each step checks whether its result exists, and acts only if not. */
const STEPS: readonly Step[] = [
  { name: "check retained secrets", run: checkRetainedSecrets },
  { name: "create secrets", run: createSecrets },
  { name: "wait for servers", run: waitForLeaders },
  { name: "restore Consul", run: (pass) => restoreAcls("consul", pass) },
  { name: "restore Vault", run: restoreVault },
  { name: "restart Vault", run: restartVault },
  { name: "restore Nomad", run: (pass) => restoreAcls("nomad", pass) },
  { name: "restart clients", run: restartClients },
  { name: "complete", run: maintainIfComplete },
  { name: "bootstrap Consul", run: (pass) => bootstrap("Consul", pass) },
  {
    name: "set up Consul",
    run: async (pass) => ensureParts(await pass.ports.consul.parts(), pass),
  },
  {
    name: "set up Consul",
    run: async (pass) => ensureParts(await pass.ports.consul.serverTokens(), pass),
  },
  { name: "initialise Vault", run: initialiseVault },
  { name: "bootstrap Nomad", run: (pass) => bootstrap("Nomad", pass) },
  { name: "set up Nomad", run: async (pass) => ensureParts(await pass.ports.nomad.parts(), pass) },
  { name: "wait for signing keys", run: waitForSigningKeys },
  {
    name: "let jobs into Consul",
    run: (pass) => ensureParts(pass.ports.consul.partsForJobs(), pass),
  },
  { name: "set up Vault", run: setUpVault },
  { name: "complete", run: complete },
];

/** Alarm threshold. No step takes this long on working servers. */
const HELD_UP_SECONDS = 900;

/**
 * Runs one pass over the steps, if a pass is due and no other invocation holds the lease.
 * @param message the scheduled event.
 * @throws on an unexpected error; SQS then redelivers the message.
 */
export async function runFirstStartPass(
  message: Pick<Message, "kind">,
  starter: Starter,
): Promise<void> {
  if (message.kind === "test-notification") return;
  if (message.kind !== "scheduled") throw misrouted("first-start", message.kind);
  const work = defineOperation(starter);
  const { record } = await takeLease(work, (stored) => decide(stored, starter));
  if (record) await runPass(work, record, record.tick?.id);
}

function decide(
  stored: FirstStartRecord | undefined,
  { ports: { clock } }: Starter,
): Decision<FirstStartRecord> {
  const now = clock.now();
  if (!stored) return { kind: "take", record: { version: 0 } };
  if (isLeased(stored, now)) return { kind: "drop", why: "another pass is in progress" };
  if (stored.tick && stored.tick.at > now)
    return { kind: "drop", why: "the next pass is not due yet" };
  return { kind: "take", record: stored };
}

/** What the engine needs to know of the first start. */
function defineOperation(starter: Starter): Work<FirstStartRecord, Start, never> {
  const { record, journal, clock, newId } = starter.ports;
  return {
    subject: "the first start",
    clock,
    newId,
    get: () => record.get("first-start"),
    put: (changed) => record.put(changed),
    open: async (leased) => new Start(leased, starter),
    run,
    writeJournal: ({ lines }) => journal.write(lines),
    conclude: (_pass, _end, free) => free,
    // No tick is sent: the schedule starts the next pass.
    goOn: async () => {},
    merge: (stored) => stored,
  };
}

async function run(pass: Start): Promise<PassEnd<never>> {
  const end = await runSteps(STEPS, pass, (step) => step.run(pass).catch(retryOnPortError));
  const { waiting } = pass.record;
  const seconds = waiting?.step === end.step ? secondsBetween(waiting.since, pass.now) : 0;
  if (end.step !== "complete" && seconds > HELD_UP_SECONDS)
    pass.ports.metrics.count(METRICS.startHeldUp);
  return end;
}

function retryOnPortError(error: unknown): Result<never> {
  if (error instanceof PortError) return again(NEXT_MINUTE, error.message);
  throw error;
}

/**
 * Creates the parts that are missing, in their order. Operators' edits are reported later, once the cluster is set up.
 */
async function ensureParts(parts: readonly Part[], pass: Start): Promise<Result<never>> {
  for (const part of parts) await apply(part, pass, true);
  return next;
}

const GOSSIP_KEY_BYTES = 32;

/** Stores every secret that Drover can generate before sending it to a server, so that a lost response loses no secret. */
async function createSecrets(pass: Start): Promise<Result<never>> {
  if (pass.record.completedAt) return next;
  const { ports, names } = pass;
  const gossipKey = () => ({ key: randomBytes(GOSSIP_KEY_BYTES).toString("base64") });
  const token = () => ({ token: ports.newId() });
  const secrets = [
    [names.consulGossipKey, gossipKey],
    [names.nomadGossipKey, gossipKey],
    [names.serverTokenSeed, gossipKey],
    [names.consulManagementToken, token],
    [names.nomadManagementToken, token],
    [names.consulSnapshotToken, token],
    [names.restoreTokens, () => ({ consul: ports.newId(), nomad: ports.newId() })],
    // Vault and Nomad generate these values themselves. Creating the empty secrets now proves that they can be stored.
    [names.vaultKeys, () => ({})],
    [names.nomadSnapshotToken, () => ({})],
    [names.nomadToken, () => ({})],
    [names.nomadPlatformToken, () => ({})],
    [names.consulToken, token],
  ] as const;
  const parts = secrets.map(([name, choose]) => ({
    name: `secret ${name}`,
    read: () => ports.secrets.read(name),
    write: () => ports.secrets.create(name, choose()),
  }));
  return ensureParts(parts, pass);
}

async function waitForLeaders({ ports: { consul, nomad } }: Start): Promise<Result<never>> {
  if (!(await consul.hasLeader())) return again(NEXT_MINUTE, "Consul has no leader");
  if (!(await nomad.hasLeader())) return again(NEXT_MINUTE, "Nomad has no leader");
  return next;
}

async function bootstrap(title: "Consul" | "Nomad", pass: Start): Promise<Result<never>> {
  const { ports, names } = pass;
  const [servers, secret] =
    title === "Consul"
      ? [ports.consul, names.consulManagementToken]
      : [ports.nomad, names.nomadManagementToken];
  if (await servers.isBootstrapped()) return next;
  if (await servers.bootstrap()) {
    pass.did(`bootstrapped the ACLs of ${title}`);
    if (title === "Consul") await pass.sawNewServers();
    return next;
  }
  // Another invocation may have been faster.
  if (await servers.isBootstrapped()) return next;
  const why = `somebody else has bootstrapped the ACLs of ${title}`;
  return pass.stop(`${why}: put a management token into secret ${secret}`);
}

async function initialiseVault(pass: Start): Promise<Result<never>> {
  const { vault, secrets } = pass.ports;
  const { vaultKeys } = pass.names;
  const hasKeys = (await secrets.read(vaultKeys))?.rootToken !== undefined;
  const servers = await vault.servers();
  const isInitialised = servers.some((server) => server.isInitialised);
  if (isInitialised && hasKeys) return next;
  if (isInitialised) {
    const why = `Vault is initialised, but secret ${vaultKeys} does not have its keys`;
    const fix = "store the keys there, or replace all servers if nobody has used Vault yet";
    return pass.stop(`${why}: ${fix}`);
  }
  // If CloudFormation times out waiting for the servers' group, it replaces the group, possibly during the first start.
  // The stored keys then belong to a Vault that was never used (`unusedVault` is `lost`), and only such keys may be
  // discarded.
  if (hasKeys && (pass.record.unusedVault !== "lost" || pass.record.completedAt)) {
    const why = `Vault is empty, but secret ${vaultKeys} has the keys of an earlier Vault`;
    return pass.stop(
      `${why}: there is no snapshot to restore; store {} in the secret to start with an empty Vault`,
    );
  }
  const chosen = await pass.chooseVaultServer(servers);
  if (hasKeys) {
    await secrets.put(vaultKeys, {});
    pass.did("discarded the keys of a Vault that was lost with its servers before it was set up");
  }
  // Clears the `lost` mark before the initialisation. Otherwise a later pass could discard the new Vault's keys too.
  await pass.save({ unusedVault: "initialised" });
  await secrets.put(vaultKeys, await chosen.initialise());
  pass.did(`initialised Vault at ${chosen.address} and stored its keys`);
  return next;
}

async function waitForSigningKeys({ ports: { nomad } }: Start): Promise<Result<never>> {
  if (await nomad.hasSigningKeys()) return next;
  return again(NEXT_MINUTE, "Nomad publishes no keys for workload identities yet");
}

async function setUpVault(pass: Start): Promise<Result<never>> {
  const parts = await vaultParts(pass);
  // Once its first part exists, Vault may receive data, so it no longer counts as unused.
  if (pass.record.unusedVault) await pass.save({ unusedVault: undefined });
  return ensureParts(parts, pass);
}

async function complete(pass: Start): Promise<Result<never>> {
  await pass.save({
    completedAt: pass.now,
    restoring: undefined,
    chosen: undefined,
    differences: undefined,
    // A restored snapshot may contain an earlier OIDC client secret, so the current one has to be written again.
    logins: pass.record.logins && { ...pass.record.logins, secretVersions: undefined },
    wasVaultEmpty: undefined,
  });
  return waitFor(CODES.setUp, NEXT_MINUTE, SET_UP);
}

/** Once the cluster is set up, Drover only updates what operators have not changed. */
async function maintainIfComplete(pass: Start): Promise<Result<never>> {
  const { completedAt, restoring, chosen } = pass.record;
  if (!completedAt || restoring) return next;
  // `drover restore` chose a snapshot but never terminated the servers. The choice must not apply to a loss months later.
  if (chosen && secondsBetween(chosen.askedAt, pass.now) > HELD_UP_SECONDS) {
    await pass.save({ chosen: undefined });
  }
  await replaceEndedAllocations(pass);
  await keepUpToDate(pass, reconcileLogins);
  return waitFor(CODES.setUp, NEXT_MINUTE, SET_UP);
}
