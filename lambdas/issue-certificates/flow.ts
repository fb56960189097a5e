import { createPublicKey, type KeyObject, type X509Certificate } from "node:crypto";
import { crc32 } from "node:zlib";
import type { Compute, Instance } from "../../core/cluster/ports/aws.ts";
import { certificateNames, serversGroup } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { Message } from "../../core/contracts/events/messages.ts";
import type { GroupName, InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type {
  CertificateRequest,
  IssuedCertificate,
} from "../../core/contracts/stored/certificates.ts";
import {
  addSeconds,
  formatTime,
  secondsBetween,
  secondsOf,
} from "../../core/contracts/util/time.ts";
import type { Clock, Metrics } from "../../core/engine/ports/index.ts";
import { isMachineItself } from "./writer.ts";

/** How long certificates are valid. Machines renew theirs after half of it (infra/machines/certificate.sh). */
export const LIFETIME_SECONDS = { machine: secondsOf("30d"), ca: secondsOf("3650d") } as const;

/**
 * Handles the certificate request that an event names. A scheduled run checks all machines, which makes up for lost events.
 * There is no record: a machine's two parameters are the whole state.
 * @throws when AWS fails; SQS then redelivers the message.
 */
export async function issueCertificates(message: Message, issuer: Issuer): Promise<void> {
  if (message.kind === "test-notification") return;
  if (message.kind === "scheduled") return checkAll(issuer);
  if (message.kind !== "certificate-request") {
    throw new Error(
      `issue-certificates does not handle ${message.kind}: an EventBridge rule sends it to the wrong function`,
    );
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

async function checkAll(issuer: Issuer): Promise<void> {
  const { parameters, metrics, clock } = issuer;
  const startedAt = clock.now();
  const authority = await issuer.authority();
  if (secondsBetween(startedAt, authority.expiresAt) < LIFETIME_SECONDS.ca / 3) {
    metrics.count(METRICS.caExpiring);
  }
  const requests = await parameters.requests();
  const machines = await Promise.all(requests.map((request) => lookUpMachine(request, issuer)));
  const report = ({ id }: Machine, error: unknown): void =>
    reportFailure(`the certificate request of ${id} failed: ${error}`, issuer);
  const writes: { readonly machine: Machine; readonly write: () => Promise<void> }[] = [];
  async function check(machine: Machine): Promise<void> {
    if ((await checkExpiry(machine, issuer)) === "gone") {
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
    if (clock.now() < until) await write().catch((error) => report(machine, error));
  }
  await checkLostRequests(requests, issuer);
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
): Promise<"gone" | undefined> {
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
  return undefined;
}

/** The longest `join.timeoutSeconds` of a pool. A younger instance may still be waiting for its introduction. */
const MAX_JOIN_SECONDS = secondsOf("1d");

/** Raises the alarm for running instances whose request parameter was deleted. Instances may not create it again. */
async function checkLostRequests(requests: readonly Request[], issuer: Issuer): Promise<void> {
  const { config, metrics, log, clock } = issuer;
  const known = new Set(requests.map(({ id }) => id));
  const pools = config.groups.filter(({ site }) => !site).map(({ name }) => name);
  const time = addSeconds(clock.now(), -MAX_JOIN_SECONDS);
  for (const group of [serversGroup(config), ...pools]) {
    const unknown = [...(await issuer.findInstancesLaunchedBefore(group, time))].filter(
      (id) => !known.has(id),
    );
    for (const instance of await Promise.all(unknown.map((id) => issuer.instance(id)))) {
      if (instance?.state !== "running") continue;
      metrics.count(METRICS.certificateExpiring);
      log.warn(
        `${instance.id} can't renew its certificate: its certificate request is missing from Parameter Store`,
      );
    }
  }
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
): Promise<void> {
  const { parameters, config, log } = issuer;
  const { id } = machine;
  const writer = (await parameters.writerOf(machine)) ?? "an unknown caller";
  if (!isMachineItself(writer, id, machine.instance?.group, config)) {
    return reportFailure(
      `${id} gets no certificate: its request was written by ${writer}, not by the machine itself`,
      issuer,
    );
  }
  await parameters.deliver(id, await authority.issue(key, subject));
  log.info(
    `issued a certificate to ${id} for ${[...subject.hosts, ...subject.addresses].join(", ")}`,
  );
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

/** What issue-certificates works with. Calls to AWS throw a `PortError`. */
export interface Issuer {
  readonly config: Config;
  readonly authority: () => Promise<Authority>;
  readonly parameters: CertificateParameters;
  readonly instance: Compute["instance"];
  readonly findInstancesLaunchedBefore: (
    group: GroupName,
    time: Date,
  ) => Promise<ReadonlySet<InstanceId>>;
  readonly metrics: Metrics;
  readonly log: Readonly<Record<"info" | "warn", (text: string) => void>>;
  readonly clock: Clock;
}

export interface Authority {
  readonly expiresAt: Date;
  hasIssued(certificate: X509Certificate): boolean;
  issue(key: KeyObject, subject: Subject): Promise<IssuedCertificate>;
}

/** Whom a certificate is for. */
export interface Subject {
  readonly id: InstanceId;
  readonly hosts: readonly string[];
  readonly addresses: readonly string[];
}

export interface Request extends CertificateRequest {
  readonly id: InstanceId;
}

export interface CertificateParameters {
  /** One for each machine that Drover has introduced. */
  requests(): Promise<readonly Request[]>;
  /** Undefined if the parameter is gone, or is no request of this cluster. */
  request(parameterName: string): Promise<Request | undefined>;
  /** The ARN of the caller that last wrote this public key into the request, even if the parameter has changed since. */
  writerOf(request: Request): Promise<string | undefined>;
  /** The latest certificate issued to a machine. */
  certificate(id: InstanceId): Promise<X509Certificate | undefined>;
  deliver(id: InstanceId, certificate: IssuedCertificate): Promise<void>;
  remove(id: InstanceId): Promise<void>;
}
