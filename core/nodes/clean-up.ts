import { isDownOrDisconnected } from "../cluster/identity.ts";
import {
  type Consul,
  type ConsulNode,
  type NomadNode,
  SERF_HEALTH,
} from "../cluster/ports/cluster.ts";
import { METRICS } from "../contracts/names.ts";
import { secondsBetween } from "../contracts/util/time.ts";
import { type Again, again, type Finish, finish, next } from "../engine/engine.ts";
import { findInstanceNodes, nodeName, withoutShared } from "./node.ts";
import { attempt, type Pass, type Step, type StepResult } from "./pass.ts";
import { cordonBeforePurge, isNeededForDiskCopy } from "./purge.ts";
import type { Outcome } from "./record.ts";
import { noteCleanedUp, noteGone, notePurged, noteSmokeRun } from "./state.ts";

const NAME = "clean up";

/** How long Drover tries to remove what is left of a terminated instance. */
const REMOVAL_SECONDS = 3_600;
/**
 * The longer limit while a system is unavailable: outages end, and nothing else would revoke the credentials. The alarm is
 * still raised after `REMOVAL_SECONDS`.
 */
const OUTAGE_SECONDS = 86_400;

/**
 * Waits until the instance is gone, then removes what is left of it from Consul, Vault, Parameter Store and
 * Nomad. An outage of one system does not stop the removal from the others.
 * @param isGone returns a wait until the instance is gone.
 * @param ending supplies the outcome with which the clean-up finishes.
 */
export function cleanUp(
  isGone: (pass: Pass) => Promise<StepResult>,
  ending: (pass: Pass) => Finish<Outcome>,
): Step {
  const parts: readonly Step[] = [
    noteHostName,
    removeFromConsul,
    revokeConsulToken,
    forgetIntroduction,
    endSmokeRun,
    removeProbe,
    purgeNodes,
    revokeTaskTokens,
  ];
  return {
    name: NAME,
    async run(pass) {
      const end = ending(pass);
      const gone = await isGone(pass);
      if (gone.kind === "again") return gone;
      noteGone(pass);
      const waits: Again[] = [];
      let isOutage = false;
      const onError: Step["onError"] = ({ kind }) => {
        isOutage ||= kind === "unavailable";
        return undefined;
      };
      // All parts run under one step name, so that their waiting time is counted together.
      for (const part of parts) {
        const result = await attempt({ ...part, name: NAME, onError }, pass);
        if (result.kind === "again") waits.push(result);
      }
      const [first] = waits.sort((a, b) => a.afterSeconds - b.afterSeconds);
      if (!first) return end;
      const seconds = secondsGone(pass);
      if (seconds <= REMOVAL_SECONDS) return first;
      pass.ports.metrics.count(METRICS.leftBehind);
      if (isOutage && seconds <= OUTAGE_SECONDS) return first;
      const left = `Drover could not remove everything that belonged to the node: ${first.why}`;
      return finish(end.outcome, `${end.why}; ${left}`);
    },
  };
}

function secondsGone({ record, now }: Pass): number {
  return secondsBetween(record.progress.goneAt ?? now, now);
}

/** Waits until EC2 has terminated the instance, or stopped it for the warm pool. */
export async function waitUntilTerminated(pass: Pass): Promise<StepResult> {
  if (pass.instanceGone || pass.lifecycle?.stage === "stopped") return next;
  const instance = await pass.ports.compute.instance(pass.instanceId);
  if (!instance || instance.state === "terminated") return next;
  return again(5, "EC2 has not terminated the instance yet", `EC2 says ${instance.state}`);
}

/**
 * EC2 can drop an instance's host name as soon as the shutdown begins. Nomad has the name until its node is purged. A client
 * reports that name itself, so it never identifies a live Consul agent.
 */
const noteHostName: Step = {
  name: "note the host name",
  async run(pass) {
    const { nodeName: known, consulNode, progress } = pass.record;
    if (!pass.ports.consul || known || consulNode || progress.reportedNames) return next;
    const [node] = await nodesOf(pass);
    if (node)
      noteCleanedUp(pass, { reportedNames: [...new Set([...node.hosts.slice(0, 1), node.name])] });
    return next;
  },
};

/**
 * How long a deregistered node has to stay out of the catalog. Every minute (`reconcileInterval`), Consul's leader
 * re-registers the Serf members that are alive, but not the failed ones.
 */
const DEREGISTRATION_CHECK_SECONDS = { alive: 75, failed: 5 };

/** Deregisters the node from Consul, and checks that no live agent re-registers it. */
const removeFromConsul: Step = {
  name: "remove from Consul",
  async run(pass) {
    const { consul } = pass.ports;
    if (!consul) return next;
    const node = await findInConsul(pass, consul);
    if (!node) return confirmDeregistration(pass);
    const owner = findOtherOwner(pass, node);
    if (owner) {
      pass.saw(`Consul's node ${node.name} now belongs to ${owner}: it is not removed`);
      return next;
    }
    return deregister(pass, consul, node);
  },
};

// The instance may have ended before Drover stored its name, or its agent may use another name.
async function findInConsul(pass: Pass, consul: Consul): Promise<ConsulNode | undefined> {
  const name = await nodeName(pass);
  const named = name && (await consul.node(name));
  if (named) return named;
  const { nodeId, progress } = pass.record;
  for (const other of [...(await consul.agentsOf(nodeId)), ...(progress.reportedNames ?? [])]) {
    const node = await consul.node(other);
    // A client could name an external node, which has no agent to show that it is alive.
    if (node && (node.meta.instance_id || (await hasAgent(consul, other)))) return node;
  }
  return undefined;
}

async function hasAgent(consul: Consul, name: string): Promise<boolean> {
  return (await consul.checks(name)).some(({ id }) => id === SERF_HEALTH);
}

/** Serf detects the failure of a terminated instance's agent within this time. */
const FAILS_WITHIN_SECONDS = 180;

async function deregister(pass: Pass, consul: Consul, node: ConsulNode): Promise<StepResult> {
  const { name, meta } = node;
  const { record } = pass;
  const serf = (await consul.checks(name)).find(({ id }) => id === SERF_HEALTH);
  const alive = serf?.status === "passing";
  const isIdentified = name === record.nodeId || meta.instance_id || record.consulNode;
  if (alive && !isIdentified) {
    const why = `Consul's node ${name} is alive, and may be another host with the same name`;
    if (secondsGone(pass) < FAILS_WITHIN_SECONDS) return again(15, why);
    pass.saw(`${why}: it is not removed`);
    return next;
  }
  const once = pass.record.progress.consulLeft ? " again" : "";
  const done = await pass.act(`removed node ${name} from Consul${once}`, async () => {
    if (serf) await consul.forceLeave(name);
    await consul.deregister(name);
    return "done";
  });
  if (done === "held back") return next;
  noteCleanedUp(pass, { consulLeft: { at: pass.now, alive } });
  const seconds = alive ? 15 : DEREGISTRATION_CHECK_SECONDS.failed;
  return again(
    seconds,
    "deregistered from Consul; waiting to confirm that the agent does not re-register",
  );
}

function confirmDeregistration(pass: Pass): StepResult {
  const { consulLeft } = pass.record.progress;
  if (!consulLeft) return next;
  const secondsSinceRemoval = secondsBetween(consulLeft.at, pass.now);
  const left =
    DEREGISTRATION_CHECK_SECONDS[consulLeft.alive ? "alive" : "failed"] - secondsSinceRemoval;
  if (left <= 0) return next;
  return again(
    left,
    "deregistered from Consul; waiting to confirm that the agent does not re-register",
  );
}

// Another instance may have reused the host name. If the node is named after the instance id, the name proves the identity.
function findOtherOwner({ record }: Pass, { id, name, meta }: ConsulNode): string | undefined {
  if (meta.instance_id === record.nodeId || name === record.nodeId) return undefined;
  if (meta.instance_id) return meta.instance_id;
  const known = record.consulNode?.id;
  return known && id && id !== known ? `agent ${id}` : undefined;
}

/**
 * Revokes the credentials of a running instance. The instance's report in Parameter Store is kept, since the instance may still
 * be writing it.
 */
const withdrawIntroduction: Step = {
  name: "withdraw the introduction",
  async run(pass) {
    const { introductions } = pass.ports;
    if (!introductions) return next;
    await revokeVault(pass);
    await pass.act("deleted the instance's credentials from Parameter Store", async () =>
      (await introductions.withdraw(pass.record.nodeId)) ? "done" : "none",
    );
    return next;
  },
};

/** Revokes the credentials of an instance that is gone, and deletes its parameters. */
const forgetIntroduction: Step = {
  name: "forget the introduction",
  async run(pass) {
    const { introductions } = pass.ports;
    if (!introductions || pass.record.progress.forgottenAt) return next;
    await revokeVault(pass);
    // Last, since the report names the Vault token.
    await pass.act("deleted the instance's SSM parameters", async () =>
      (await introductions.remove(pass.record.nodeId)) > 0 ? "done" : "none",
    );
    if (pass.mode === "act") noteCleanedUp(pass, { forgottenAt: pass.now });
    return next;
  },
};

/** Deletes the node's ACL token, which is found by the node's id. */
const revokeConsulToken: Step = {
  name: "revoke the Consul token",
  async run(pass) {
    const { consul, introductions } = pass.ports;
    if (!consul || !introductions || !pass.config.introduction?.consul) return next;
    if (pass.record.progress.consulRevokedAt) return next;
    await pass.act("revoked its Consul token", () => consul.revokeNodeToken(pass.record.nodeId));
    if (pass.mode === "act") noteCleanedUp(pass, { consulRevokedAt: pass.now });
    return next;
  },
};

/** Steps that revoke the credentials of an abandoned instance. */
export const withdrawalParts: readonly Step[] = [revokeConsulToken, withdrawIntroduction];

/**
 * Revokes the node's Vault token, by the accessor that the node reported, and destroys its unused secret ids. The secret
 * ids are looked up in Vault, since a pass may have crashed before storing one.
 */
export async function revokeVault(pass: Pass): Promise<void> {
  const { vault } = pass.ports;
  const { nodeId } = pass.record;
  if (!vault || !pass.config.introduction?.vault) return;
  for (const accessor of await readVaultAccessors(pass)) {
    const revoked = await pass.act("revoked its Vault token", () =>
      vault.revokeToken(nodeId, accessor),
    );
    if (revoked === "another's") {
      pass.saw(
        "the node reported the accessor of another node's Vault token, so Drover does not revoke that token",
      );
    }
  }
  pass.record = { ...pass.record, vaultTokenAccessor: undefined };
  await pass.act("destroyed its unused Vault AppRole secret id", async () =>
    (await vault.destroySecretIds(nodeId)) > 0 ? "done" : "none",
  );
}

// The accessor that was reported at the join counts even if the report has changed since.
async function readVaultAccessors({ ports, record }: Pass): Promise<Set<string>> {
  const report = await ports.introductions?.report(record.nodeId);
  const reported = report && "vaultTokenAccessor" in report ? [report.vaultTokenAccessor] : [];
  const known = record.vaultTokenAccessor ? [record.vaultTokenAccessor] : [];
  return new Set([...known, ...reported]);
}

/** Removes the node's run of the smoke job from Nomad. */
export const endSmokeRun: Step = {
  name: "end the smoke run",
  async run(pass) {
    const { smokeJob } = pass.joinPolicy;
    const smokeRun = pass.record.progress.join?.smokeRun;
    if (!smokeJob || !smokeRun) return next;
    await pass.act(`ended smoke run ${smokeRun}`, async () => {
      await pass.ports.nomad.endSmokeRun(smokeJob, smokeRun);
      return "done";
    });
    noteSmokeRun(pass, undefined);
    return next;
  },
};

/** Removes the job of a probe that has no result, because its healing has ended or was interrupted. */
export const removeProbe: Step = {
  name: "remove the probe",
  async run(pass) {
    const { nomadNodeId: nodeId, progress } = pass.record;
    const { probe } = progress.heal ?? {};
    if (nodeId && probe && !probe.result && !pass.isDryRun)
      await pass.ports.nomad.endProbe({ nodeId, job: pass.policies.heal.probeJob });
    return next;
  },
};

/**
 * How long the clean-up waits for a migrating disk's replacement: longer than a new leader needs to mark the node down. The
 * operation holds its slot meanwhile, so a node that is needed for longer is left to the sweep.
 */
const DISK_COPY_SECONDS = 600;

/**
 * Purges the instance's Nomad nodes once their heartbeats have stopped, since a live agent would re-register. Nomad then
 * replaces the allocations of a `disconnected` node immediately.
 */
const purgeNodes: Step = {
  name: "purge from Nomad",
  async run(pass) {
    const { nomad } = pass.ports;
    for (const node of await nodesOf(pass)) {
      if (!isDownOrDisconnected(node) && !(await isDead(pass, node))) {
        return again(5, "the instance is gone, but Nomad has not noticed yet");
      }
      if (await isNeededForDiskCopy(pass, node.id)) {
        const why = "the replacement of an allocation with a migrating disk has not started yet";
        // The time counts from the instance's end, so a repeated clean-up does not wait again.
        const { goneAt = pass.now, lossRecordedAt: endedAt = goneAt } = pass.record.progress;
        if (secondsBetween(endedAt, pass.now) < DISK_COPY_SECONDS) return again(10, why);
        pass.saw(`${why}: Nomad node ${node.name} (${node.id}) is not purged`);
        continue;
      }
      const wait = await cordonBeforePurge(pass, node);
      if (wait) return wait;
      await pass.act(`purged Nomad node ${node.name} (${node.id})`, () => {
        notePurged(pass, node.id);
        return nomad.purge(node.id);
      });
    }
    return next;
  },
};

/** Longer than Nomad needs to detect a missed heartbeat in a small cluster. After a leader change, Nomad needs five minutes. */
const HEARTBEAT_SECONDS = 30;

/** Whether the instance has been gone for `HEARTBEAT_SECONDS`, and no agent, on any machine, responds for its Nomad node. */
async function isDead(pass: Pass, { id }: NomadNode): Promise<boolean> {
  return secondsGone(pass) >= HEARTBEAT_SECONDS && !(await pass.ports.nomad.disk(id));
}

/**
 * Deletes the tasks' Consul tokens, since only a live Nomad client logs its tasks out of Consul. A client that Nomad has
 * not given up is skipped: its tasks may need their tokens again.
 */
const revokeTaskTokens: Step = {
  name: "revoke the tasks' Consul tokens",
  async run(pass: Pass): Promise<StepResult> {
    const { consul, nomad } = pass.ports;
    // Without introductions, Drover's Consul token may lack the permission.
    if (!consul || !pass.config.introduction?.consul) return next;
    const { nomadNodeId, progress } = pass.record;
    const gone: string[] = [];
    for (const id of new Set([nomadNodeId, ...(progress.purgedNodeIds ?? [])])) {
      if (!id) continue;
      const node = await nomad.node(id);
      if (!node || node.status === "down") gone.push(id);
    }
    if (gone.length > 0) {
      await pass.act("revoked the Consul tokens of its tasks", () => consul.revokeTaskTokens(gone));
    }
    return next;
  },
};

/** All of the instance's Nomad nodes: an agent that lost its state has registered as several. */
export async function nodesOf(pass: Pass): Promise<NomadNode[]> {
  const { nomadNodeId } = pass.record;
  const found = await findInstanceNodes(pass);
  if (!nomadNodeId || found.some(({ id }) => id === nomadNodeId)) return found;
  const known = await pass.ports.nomad.node(nomadNodeId);
  return known ? [...found, ...(await withoutShared(pass, [known]))] : found;
}
