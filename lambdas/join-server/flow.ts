import { eventsOf } from "../../core/contracts/events/events.ts";
import { isTerminating } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { PRODUCTS, TITLES } from "../../core/contracts/stored/snapshots.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { formatVersionsTag } from "../../core/contracts/versions.ts";
import { again, finish, next } from "../../core/engine/engine.ts";
import { awaitCertificate, discountingOutages } from "../../core/nodes/absence.ts";
import { describeConsole, orErrorMessage } from "../../core/nodes/console.ts";
import { completeHooks } from "../../core/nodes/hooks.ts";
import {
  type Flow,
  giveUp,
  PERSIST_BEFORE_ACTING,
  type StepResult,
} from "../../core/nodes/pass.ts";
import { checkSetup, clearSetupFailure } from "../../core/nodes/setup.ts";
import { checkHealthyVoter, type Server } from "../../core/servers/quorum.ts";
import type { ServerStep } from "../../core/servers/state.ts";
import { noteAbandoned, noteIntroduced, ServerPass } from "../../core/servers/state.ts";
import {
  leaveRaft,
  quorumOf,
  readServers,
  removeDeadPeer,
  unconfirmed,
  updateDnsRecords,
  wait,
  whileServerWaits,
} from "../../core/servers/steps.ts";
import { checkVersionsMayJoin, versionsOn } from "../../core/servers/versions.ts";

/** Completes the launch hook of a new server when the server is a healthy voter in Consul, Nomad and Vault. */
export const joinServer: Flow<ServerPass> = {
  name: "join-server",
  startedBy: eventsOf("join-server"),
  passClass: ServerPass,
  steps: () =>
    discountingOutages([
      readServers,
      { name: "remove the dead peer", run: removeDeadPeer },
      updateDnsRecords,
      { name: "is it joining", run: checkInstance },
      whileUndecided("check its versions", checkItsVersions),
      whileUndecided("introduce", introduce),
      { ...checkSetup, ...whileUndecided(checkSetup.name, checkSetup.run) },
      whileUndecided(awaitCertificate.name, awaitCertificate.run),
      whileUndecided("wait until it votes", waitUntilItVotes),
      whileUndecided("create its Consul token", createConsulToken),
      { name: "give it up", run: abandon },
      completeHooks,
      { name: "conclude", run: conclude },
    ]),
  whileWaiting: whileServerWaits,
  atEnd: [{ name: "ask for snapshots", run: askForSnapshots }],
};

/** After this delay the replaced server has usually left. */
const SNAPSHOT_DELAY_SECONDS = 90;

/**
 * Requests raft snapshots, because a first start, a restore and a replacement all end with a server joining. If the request
 * is lost, the scheduled snapshot makes up for it.
 */
async function askForSnapshots({ lifecycle, joining, ports }: ServerPass): Promise<StepResult> {
  if (lifecycle?.stage === "in-service" && joining.introduced)
    await ports.hints.askForSnapshots(SNAPSHOT_DELAY_SECONDS);
  return next;
}

function whileUndecided(name: string, run: ServerStep["run"]): ServerStep {
  return {
    name,
    run: async (pass) => (pass.record.progress.gaveUp || pass.hookCompleted ? next : run(pass)),
  };
}

async function checkInstance(pass: ServerPass): Promise<StepResult> {
  const { lifecycle, joining } = pass;
  // Handled here, because drain-server would hold the cancelled server for a quorum that does not exist yet.
  const isCancelled =
    lifecycle?.stage === "terminating" && quorumOf(pass).unread && !hasServerWithData(pass);
  if (pass.instanceEnds || isCancelled) {
    // Unless the hook is abandoned, Auto Scaling launches no other instance until the hook times out.
    const why = pass.instanceEnds
      ? "EC2 has terminated the instance"
      : "Auto Scaling has cancelled the instance's launch";
    giveUp(pass, why);
    noteAbandoned(pass, why, []);
    return next;
  }
  const isCompleted = pass.record.intents.some(({ hook }) => hook?.over?.by === "drover");
  // An earlier pass may have crashed after completing the hook.
  const isDecided =
    isCompleted || joining.verdict || (joining.introduced && lifecycle?.stage === "in-service");
  return isDecided || lifecycle?.stage === "launching" ? next : unconfirmed(pass, "not-pending");
}

/** Time from the introduction until the server must be a voter. It includes installing the programs. */
const JOIN_SECONDS = 900;
/** The minimum time that a joining server gets after the cluster has leaders again. */
const CATCH_UP_SECONDS = 300;

/**
 * A server with incompatible versions is held without credentials, because abandoning it would only make Auto Scaling launch
 * the same versions again. The server is abandoned once the group launches other versions. If its versions tag was missing or
 * wrong, the server is abandoned as soon as autopilot shows the real versions.
 */
async function checkItsVersions(pass: ServerPass): Promise<StepResult> {
  const quorum = quorumOf(pass);
  const { introduced } = pass.joining;
  const server = quorum.servers.find(({ instanceId }) => instanceId === pass.instanceId);
  if (!server || server.hasData || (introduced && quorum.unread)) return next;
  if (!introduced && quorum.launches && !server.versions && !server.address && !pass.pastDeadline)
    return wait(pass, "EC2 does not show the instance");
  const versions = versionsOn(server, quorum);
  const why = await checkVersionsMayJoin(quorum, versions);
  if (!why) return next;
  if (introduced || formatVersionsTag(quorum.launches ?? {}) !== formatVersionsTag(versions)) {
    giveUp(pass, why);
    return next;
  }
  pass.allow(JOIN_SECONDS);
  return wait(pass, why);
}

/** Writes the introduction, which the machine waits for before starting its agents. Writing it needs no running server. */
async function introduce(pass: ServerPass): Promise<StepResult> {
  const { instanceId, config } = pass;
  const { introductions, clusterKeys } = pass.ports;
  const { introduced } = pass.joining;
  if (!introductions || !clusterKeys || (introduced && !needsRenewal(pass, introduced.at)))
    return next;
  const isReplacement = hasServerWithData(pass);
  if (introduced || !(await introductions.has(instanceId))) {
    const why = checkMayStartAgents(pass);
    if (why) {
      pass.allow(JOIN_SECONDS);
      return wait(pass, why, quorumOf(pass).unread);
    }
    // With `bootstrap_expect = 1`, the replacement of a single server would start an empty cluster of its own.
    const expect = isReplacement && config.cluster?.servers.count === 1 ? 3 : undefined;
    const introduction = await clusterKeys.serverIntroduction(instanceId, expect);
    await pass.act("created the credentials of the server", async () => {
      // A renewal must not reset the certificate request.
      if (!introduced) await introductions.prepare(instanceId);
      await introductions.put(instanceId, introduction);
      return "done";
    });
  }
  noteIntroduced(pass, isReplacement);
  pass.allow(JOIN_SECONDS);
  return next;
}

/** Whether the introduction has expired before the machine could start an agent with it, as after an outage of Drover. */
function needsRenewal(pass: ServerPass, introducedAt: Date): boolean {
  const { expiresAfterSeconds = Infinity } = pass.config.introduction ?? {};
  if (secondsBetween(introducedAt, pass.now) < expiresAfterSeconds) return false;
  const server = quorumOf(pass).servers.find(({ instanceId }) => instanceId === pass.instanceId);
  return PRODUCTS.every((product) => server?.agents[product] === "silent");
}

/** Why a new server must not start its agents yet. Agents join any running servers, or else bootstrap a new cluster. */
function checkMayStartAgents(pass: ServerPass): string | undefined {
  const { servers } = quorumOf(pass);
  if (!hasServerWithData(pass)) {
    const leaving = servers.find(isTerminating);
    return leaving && `server ${leaving.instanceId} has to terminate first`;
  }
  // A second, empty cluster could overwrite the data of stopped servers when they return.
  const canBeJoined = ({ hasData, agents }: Server) =>
    hasData && agents.consul === "works" && agents.nomad === "works";
  return servers.some(canBeJoined)
    ? undefined
    : "the cluster can't accept a new server now: no existing server has a leader in both Consul and Nomad";
}

function hasServerWithData(pass: ServerPass): boolean {
  return quorumOf(pass).servers.some(({ hasData }) => hasData);
}

async function waitUntilItVotes(pass: ServerPass): Promise<StepResult> {
  // `unread` says why a product's raft state can't be read, as before the cluster's first start.
  const { servers, rafts, unread } = quorumOf(pass);
  const server = servers.find(({ instanceId }) => instanceId === pass.instanceId);
  if (!server) return wait(pass, "EC2 does not show the instance");
  const fault = unread ? checkCanBootstrap(server, pass) : checkHealthyVoter(server, rafts);
  if (fault && pass.pastDeadline) giveUp(pass, fault);
  else if (fault) return wait(pass, fault);
  else if (unread) {
    pass.allow(CATCH_UP_SECONDS);
    const why = hasServerWithData(pass)
      ? "the cluster can't accept a new server now"
      : "first-start has not set up or restored the cluster yet";
    return wait(pass, why, unread);
  }
  return next;
}

/** Why the server can't help to bootstrap a new cluster. Undefined if it can, or if a server with data exists. */
function checkCanBootstrap({ agents }: Server, pass: ServerPass): string | undefined {
  if (hasServerWithData(pass)) return undefined;
  const unreachable = PRODUCTS.find((product) => agents[product] === "silent");
  if (unreachable) return `its ${TITLES[unreachable]} does not answer`;
  // An agent that has seen a cluster never bootstraps a new one.
  const isStranded = pass.joining.isSuccessor && [agents.consul, agents.nomad].includes("waits");
  return isStranded ? "the servers that this server was meant to join are gone" : undefined;
}

/** Creates the Consul token whose secret the server's agents have had since the introduction. */
async function createConsulToken(pass: ServerPass): Promise<StepResult> {
  const { instanceId } = pass;
  const { consul, clusterKeys } = pass.ports;
  await pass.act("created the server's Consul token", async () => {
    await consul?.issueNodeToken(
      instanceId,
      instanceId,
      await clusterKeys?.serverToken(instanceId),
    );
    return "done";
  });
  return next;
}

/** Takes the server out of raft before abandoning it: after failing in one product, it may already vote in the others. */
async function abandon(pass: ServerPass): Promise<StepResult> {
  const { gaveUp } = pass.record.progress;
  if (!gaveUp || pass.joining.verdict) return next;
  const clusterExists = hasServerWithData(pass) || !quorumOf(pass).unread;
  const left = clusterExists ? await leaveRaft(pass) : next;
  if (left.kind !== "next") return left;
  const seen = await orErrorMessage(describeConsole(pass));
  pass.saw(seen);
  noteAbandoned(pass, gaveUp.why, [seen]);
  pass.ports.metrics.count(METRICS.joinAbandoned);
  return again(1, PERSIST_BEFORE_ACTING);
}

async function conclude(pass: ServerPass): Promise<StepResult> {
  const { verdict } = pass.joining;
  if (verdict) {
    await pass.act("deleted the instance's SSM parameters", async () =>
      (await pass.ports.introductions?.remove(pass.instanceId)) ? "done" : "none",
    );
    return finish("abandoned", verdict.why);
  }
  // Waits, because the pass that sees the server in service adds its DNS record.
  if (pass.lifecycle?.stage === "launching")
    return again(2, "Auto Scaling does not show the server as InService yet");
  await pass.act("deleted the parameter with its credentials", async () =>
    (await pass.ports.introductions?.withdraw(pass.instanceId)) ? "done" : "none",
  );
  await clearSetupFailure(pass);
  return finish("joined", "the server is a healthy voter in Consul, Nomad and Vault");
}
