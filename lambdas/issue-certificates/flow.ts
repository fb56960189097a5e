import { createPublicKey, type KeyObject } from "node:crypto";
import { crc32 } from "node:zlib";
import type { Instance } from "../../core/cluster/ports/aws.ts";
import { certificateNames, serversGroup } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { type Message, misrouted } from "../../core/contracts/events/messages.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import {
  addSeconds,
  formatTime,
  secondsBetween,
  secondsOf,
} from "../../core/contracts/util/time.ts";
import type { Authority, Issuer, Request, Subject } from "./ports.ts";
import { readRequests } from "./reading.ts";
import { isMachineItself } from "./writer.ts";

/** How long certificates are valid. Machines renew theirs after half of it (infra/machines/certificate.sh). */
export const LIFETIME_SECONDS = { machine: secondsOf("30d"), ca: secondsOf("3650d") } as const;

/**
 * Handles the certificate request that an event names. A scheduled run checks the machines in turn, which makes up for
 * lost events. There is no record: a machine's two parameters are its whole state.
 * @throws when AWS fails; SQS then redelivers the message.
 */
export async function issueCertificates(message: Message, issuer: Issuer): Promise<void> {
  if (message.kind === "test-notification") return;
  if (message.kind === "scheduled") return checkMachines(issuer);
  if (message.kind !== "certificate-request") {
    throw misrouted("issue-certificates", message.kind);
  }
  const request = await issuer.parameters.request(message.event.detail.name);
  if (!request?.publicKey) return;
  const machine = await lookUpMachine(request, issuer);
  const authority = await issuer.authority();
  const pending = await findPending(machine, authority, issuer);
  if (pending) await issue(machine, pending, authority, issuer);
}

/** A request, with EC2's view of the machine that owns the parameter. */
interface Machine extends Request {
  readonly instance: Instance | undefined;
  /** A hybrid node of Systems Manager. */
  readonly isOutside: boolean;
}

async function lookUpMachine(request: Request, issuer: Issuer): Promise<Machine> {
  const isOutside = request.id.startsWith("mi-");
  const instance = isOutside ? undefined : await issuer.instance(request.id);
  return { ...request, instance, isOutside };
}

/** Their certificates take four calls. By default, Parameter Store allows an account 40 reads a second. */
const MACHINES_AT_ONCE = 40;
/** How long a check issues and deletes. The next check continues. */
const WRITE_SECONDS = 4;

async function checkMachines(issuer: Issuer): Promise<void> {
  const { parameters, metrics, clock } = issuer;
  const startedAt = clock.now();
  const authority = await issuer.authority();
  if (secondsBetween(startedAt, authority.expiresAt) < LIFETIME_SECONDS.ca / 3) {
    metrics.count(METRICS.caExpiring);
  }
  const { requests, missing, remember } = await readRequests(issuer);
  const machines = await Promise.all(requests.map((request) => lookUpMachine(request, issuer)));
  // The next check reads these again, so that their alarms stay on.
  const watched = new Set<InstanceId>();
  const report = ({ id }: Machine, error: unknown): void => {
    watched.add(id);
    reportFailure(`the certificate request of ${id} failed: ${error}`, issuer);
  };
  const writes: { readonly machine: Machine; readonly write: () => Promise<unknown> }[] = [];
  async function check(machine: Machine): Promise<void> {
    const finding = await checkExpiry(machine, issuer);
    if (finding === "expiring") watched.add(machine.id);
    if (finding === "gone") {
      writes.push({ machine, write: () => parameters.remove(machine.id) });
      return;
    }
    const pending = await findPending(machine, authority, issuer);
    if (pending) writes.push({ machine, write: () => issue(machine, pending, authority, issuer) });
  }
  for (let first = 0; first < machines.length; first += MACHINES_AT_ONCE) {
    const some = machines.slice(first, first + MACHINES_AT_ONCE);
    await Promise.all(some.map((each) => check(each).catch((error) => report(each, error))));
  }
  const until = addSeconds(clock.now(), WRITE_SECONDS);
  // One after the other, since Parameter Store accepts few writes a second. Each check begins elsewhere, so that requests
  // which keep failing can't use up the time of the others.
  const first = crc32(startedAt.toISOString()) % (writes.length || 1);
  for (const { machine, write } of [...writes.slice(first), ...writes.slice(0, first)]) {
    const isPostponed = clock.now() >= until;
    if (isPostponed || (await write().catch((error) => report(machine, error))) === "forged")
      watched.add(machine.id);
  }
  await remember([...(await reportLostRequests(missing, issuer)), ...watched]);
  metrics.seconds(METRICS.certificateCheckSeconds, secondsBetween(startedAt, clock.now()));
}

/** Logs and counts a failed request. The next check retries, and the alarm fires if the failures continue. */
function reportFailure(text: string, { metrics, log }: Issuer): void {
  metrics.count(METRICS.certificateRequestFailed);
  log.warn(text);
}

/** Raises the alarm if a running machine's certificate expires soon. @returns `gone` if the machine's parameters are left over. */
async function checkExpiry(
  machine: Machine,
  { parameters, metrics, log, clock }: Issuer,
): Promise<"gone" | "expiring" | undefined> {
  const { id, instance, isOutside, inUseUntil } = machine;
  if (instance?.state === "terminated") return "gone";
  const expiresAt = inUseUntil ?? (await parameters.certificate(id))?.validToDate;
  if (!expiresAt) return undefined;
  const secondsLeft = secondsBetween(clock.now(), expiresAt);
  // An instance unknown to EC2 keeps its parameters until the certificate expires: without them it could never renew.
  if (!instance && !isOutside && secondsLeft < 0) return "gone";
  const isRunning = isOutside || instance?.state === "running";
  if (!isRunning || secondsLeft >= LIFETIME_SECONDS.machine / 3) return undefined;
  metrics.count(METRICS.certificateExpiring);
  log.warn(`the certificate that ${id} uses expires at ${formatTime(expiresAt)}`);
  return "expiring";
}

/**
 * Raises the alarm for running instances whose request parameter was deleted. Instances may not create it again.
 * @returns those instances.
 */
async function reportLostRequests(
  missing: readonly InstanceId[],
  issuer: Issuer,
): Promise<InstanceId[]> {
  const instances = await Promise.all(missing.map((id) => issuer.instance(id)));
  const lost = missing.filter((_id, index) => instances[index]?.state === "running");
  for (const id of lost) {
    issuer.metrics.count(METRICS.certificateExpiring);
    issuer.log.warn(
      `${id} can't renew its certificate: its certificate request is missing from Parameter Store`,
    );
  }
  return lost;
}

/** A certificate that is to be issued. */
interface PendingCertificate {
  readonly key: KeyObject;
  readonly subject: Subject;
}

/** @returns undefined unless the machine has requested a certificate for a key that has none from this CA. */
async function findPending(
  machine: Machine,
  authority: Authority,
  { parameters, config, log }: Issuer,
): Promise<PendingCertificate | undefined> {
  const { id, publicKey } = machine;
  const refuse = (why: string): undefined => void log.warn(`${id} gets no certificate: ${why}`);
  if (!publicKey) return undefined;
  const key = readKey(publicKey);
  if (!key) return refuse("its request has no P-256 public key");
  const issued = await parameters.certificate(id);
  if (issued && authority.hasIssued(issued) && issued.publicKey.equals(key)) return undefined;
  const subject = subjectOf(machine, config);
  return subject
    ? { key, subject }
    : refuse("EC2 does not show it running in a group of the cluster");
}

/** Issues the certificate, if the machine has written its request itself. */
async function issue(
  machine: Machine,
  { key, subject }: PendingCertificate,
  authority: Authority,
  issuer: Issuer,
): Promise<"issued" | "forged"> {
  const { parameters, config, log } = issuer;
  const { id } = machine;
  const writer = (await parameters.writerOf(machine)) ?? "an unknown caller";
  if (!isMachineItself(writer, id, machine.instance?.group, config)) {
    reportFailure(
      `${id} gets no certificate: its request was written by ${writer}, not by the machine itself`,
      issuer,
    );
    return "forged";
  }
  await parameters.deliver(id, await authority.issue(key, subject));
  log.info(
    `issued a certificate to ${id} for ${[...subject.hosts, ...subject.addresses].join(", ")}`,
  );
  return "issued";
}

/** @returns undefined for anything but a P-256 key. */
function readKey(pem: string): KeyObject | undefined {
  try {
    // The round trip through JWK normalizes the key's encoding.
    const key = createPublicKey(pem).export({ format: "jwk" });
    return key.crv === "P-256" ? createPublicKey({ key, format: "jwk" }) : undefined;
  } catch {
    return undefined;
  }
}

/**
 * The names that a machine's certificate may have. A server's names allow joining raft and reading everything, so they depend
 * on the instance's group tag, which only Auto Scaling can set.
 */
function subjectOf({ id, instance, isOutside }: Machine, config: Config): Subject | undefined {
  const ofClients = certificateNames(config, "client");
  // A hybrid node's address is self-reported, so it is left out of the certificate.
  if (isOutside) return { id, hosts: ofClients, addresses: ["127.0.0.1"] };
  if (instance?.state !== "running" || !instance.privateIpAddress) return undefined;
  const addresses = [instance.privateIpAddress, "127.0.0.1"];
  if (instance.group === serversGroup(config)) {
    return { id, hosts: certificateNames(config, "server"), addresses };
  }
  const isClient = config.groups.some((group) => group.name === instance.group);
  return isClient ? { id, hosts: ofClients, addresses } : undefined;
}
