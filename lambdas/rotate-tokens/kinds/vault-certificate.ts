import { createPrivateKey, X509Certificate } from "node:crypto";
import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { filterAsync, listKeys } from "../../../core/clients/vault/index.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import type { Rotation } from "../../../core/contracts/config/rotation.ts";
import type { AttemptId } from "../../../core/contracts/stored/rotation-item.ts";
import { formatTime } from "../../../core/contracts/util/time.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import {
  type CredentialStatus,
  credentialStatus,
  describeShortLifetime,
  type Kind,
  type Value,
} from "../ports.ts";

interface VaultCertificateOptions {
  readonly session: VaultSession;
  readonly rotation: Extract<Rotation, { kind: "vault-certificate" }>;
  /** The deployment's name. */
  readonly deployment: string;
  readonly clock: Clock;
}

const Pem = z.string().min(1);
const IssueReading = z.object({
  data: z.object({
    certificate: Pem,
    private_key: Pem,
    issuing_ca: Pem,
    ca_chain: z.array(Pem).nullish(),
  }),
});
const CertificateReading = z.object({
  data: z.object({
    certificate: Pem,
    /** In seconds; 0: it is not revoked. */
    revocation_time: z.number(),
  }),
});

/**
 * Certificates and private keys from a role of a PKI secrets engine. The accessor is the serial number. The engine keeps no
 * metadata for certificates, so a URI SAN identifies the rotation and the attempt.
 */
export function vaultCertificateKind(options: VaultCertificateOptions): Kind {
  const { session, rotation, deployment, clock } = options;
  const { http } = session;
  const { mount, role, commonName, altNames, ipSans, ttlSeconds } = rotation;
  /** The URI SAN that identifies the attempt that issued a certificate. */
  const markFor = (attempt: AttemptId | "") => `drover://${deployment}/${rotation.name}/${attempt}`;

  /** @returns undefined when the certificate is revoked, expired or unknown. */
  async function readValidCertificate(serial: string): Promise<X509Certificate | undefined> {
    const path = `/v1/${mount}/cert/${serial}`;
    const found = (await http.read({ method: "GET", path }, CertificateReading))?.value.data;
    if (!found || found.revocation_time > 0) return undefined;
    const [certificate] = readCertificates(found.certificate);
    if (!certificate) {
      throw new PortError("vault", "invalid", `GET ${path}: there is no certificate in the answer`);
    }
    return clock.now() < certificate.validToDate ? certificate : undefined;
  }

  return {
    canCreateFirstCredential: true,
    isRenewed: false,

    // The rotation finds the role's defect only when it issues or tests a certificate, which a dry run does not.
    async checkMint() {
      await trustedIssuers(http, mount, clock.now());
      const defect = await certificateRoleDefect(http, mount, role);
      if (defect) throw new PortError("vault", "invalid", defect);
    },

    // Not repeatable: each call makes another certificate.
    async mint(attempt) {
      // Read before issuing, so that a failed read does not orphan a certificate.
      const requestedAt = clock.now();
      const issuers = await trustedIssuers(http, mount, requestedAt);
      const path = `/v1/${mount}/issue/${role}`;
      const body = {
        common_name: commonName,
        uri_sans: markFor(attempt),
        ...(altNames.length > 0 && { alt_names: altNames.join() }),
        ...(ipSans.length > 0 && { ip_sans: ipSans.join() }),
        ...(ttlSeconds !== undefined && { ttl: `${ttlSeconds}s` }),
      };
      const found = await http.read({ method: "POST", path, body }, IssueReading);
      if (!found)
        throw new PortError("vault", "invalid", `POST ${path}: Vault issued no certificate`);
      const { certificate, private_key, issuing_ca, ca_chain } = found.value.data;
      const chain = (ca_chain ?? [issuing_ca]).flatMap(readCertificates);
      const between = chain.filter((each) => !each.checkIssued(each));
      const [own] = readCertificates(certificate);
      if (!own)
        throw new PortError(
          "vault",
          "invalid",
          `POST ${path}: there is no certificate in the answer`,
        );
      const accessor = serialOf(own);
      const value = {
        certificate: bundleOf([own, ...between]),
        privateKey: private_key,
        ca: bundleOf([...chain, ...issuers]),
        accessor,
      };
      return { ...certificateStatus(own), createdAt: requestedAt, value };
    },

    async madeFor(attempt) {
      const all = await listKeys(http, `/v1/${mount}/certs/`);
      const mark = `URI:${markFor(attempt ?? "")}`;
      return filterAsync(all, async (serial) => {
        const names = (await readValidCertificate(serial))?.subjectAltName?.split(", ") ?? [];
        return names.some((name) => name.startsWith(mark));
      });
    },

    // A certificate of another engine may have the same serial number.
    async identify(value) {
      const { own } = certificatesOf(value);
      const found = await readValidCertificate(serialOf(own));
      return found?.fingerprint256 === own.fingerprint256 ? certificateStatus(found) : undefined;
    },

    async lookUp(accessor) {
      const found = await readValidCertificate(accessor);
      return found && certificateStatus(found);
    },

    async test(value) {
      const { own, between, cas } = certificatesOf(value);
      const known = await readValidCertificate(serialOf(own));
      const now = clock.now();
      const trusted = cas ?? (await trustedIssuers(http, mount, now));
      const underTest = { own, between, trusted, value };
      const why =
        (await certificateRoleDefect(http, mount, role)) ??
        (known
          ? undefined
          : `${mount}: the certificate is revoked, has expired, or was never issued there`) ??
        certificateDefect(underTest, rotation, now);
      return why === undefined ? { works: true } : { works: false, why };
    },

    // A Vault whose clock is ahead issues certificates that are not valid yet.
    async distribute(value) {
      const { validFromDate } = certificatesOf(value).own;
      if (validFromDate <= clock.now()) return undefined;
      return `the certificate is not valid before ${formatTime(validFromDate)}: Vault's clock is ahead`;
    },

    async revoke(accessor) {
      const body = { serial_number: accessor };
      await http.send({ method: "POST", path: `/v1/${mount}/revoke`, body, repeatable: true });
    },
  };
}

/** A CA of a PKI secrets engine. */
export interface Issuer {
  readonly id: string;
  /** Empty if the engine has the CA's certificate but not its key. */
  readonly keyId: string;
  readonly certificate: X509Certificate;
  /** From the issuer up to its root, as far as the engine has those certificates. */
  readonly chain: readonly X509Certificate[];
  readonly isRevoked: boolean;
}

const IssuerReading = z.object({
  data: z.object({
    certificate: Pem,
    revoked: z.boolean(),
    key_id: z.string().default(""),
    ca_chain: z.array(Pem).nullish(),
  }),
});

export async function readIssuer(
  http: ApiHttp,
  mount: string,
  id: string,
): Promise<Issuer | undefined> {
  const path = `/v1/${mount}/issuer/${id}`;
  const data = (await http.read({ method: "GET", path }, IssuerReading))?.value.data;
  const [certificate] = readCertificates(data?.certificate ?? "");
  if (!data || !certificate) return undefined;
  const chain = (data.ca_chain ?? []).flatMap(readCertificates);
  return { id, keyId: data.key_id, certificate, chain, isRevoked: data.revoked };
}

export async function readIssuers(http: ApiHttp, mount: string): Promise<Issuer[]> {
  const ids = await listKeys(http, `/v1/${mount}/issuers/`);
  const found = await Promise.all(ids.map((id) => readIssuer(http, mount, id)));
  return found.flatMap((each) => each ?? []);
}

/** Whether a CA is neither revoked nor expired. A new one counts even if Vault's clock is ahead. */
export function isTrusted({ isRevoked, certificate }: Issuer, at: Date): boolean {
  return !isRevoked && at < certificate.validToDate;
}

/** The CAs of an engine that may have issued a certificate. */
async function trustedIssuers(http: ApiHttp, mount: string, at: Date): Promise<X509Certificate[]> {
  const issuers = await readIssuers(http, mount);
  return issuers.filter((each) => isTrusted(each, at)).map(({ certificate }) => certificate);
}

interface CertificateUnderTest extends Pick<Certificates, "own" | "between"> {
  readonly trusted: readonly X509Certificate[];
  readonly value: Value;
}

type CertificateRotation = Extract<Rotation, { kind: "vault-certificate" }>;

/** Why a certificate is unfit for its consumers; undefined if it is fit. */
export function certificateDefect(
  { own, between, trusted, value }: CertificateUnderTest,
  wanted: CertificateRotation,
  at: Date,
): string | undefined {
  if (!matchesPrivateKey(own, value.privateKey))
    return "the private key does not match the certificate";
  if (!chainsTo(own, between, trusted, at)) return "the certificate does not chain to a trusted CA";
  const missing = missingNames(own, wanted);
  if (missing.length > 0) return `the certificate does not cover ${missing.join(", ")}`;
  const short = describeShortLifetime(wanted, certificateStatus(own).lifeSeconds);
  return short && `${short}. Raise the role's ttl and max_ttl, and the lifetime of its CA`;
}

/** Whether a certificate chains to a CA in `trusted`, directly or through the intermediates in `between`. */
export function chainsTo(
  certificate: X509Certificate,
  between: readonly X509Certificate[],
  trusted: readonly X509Certificate[],
  at: Date,
): boolean {
  const isItsCa = (ca: X509Certificate) => isValidAt(ca, at) && hasIssued(ca, certificate);
  if (trusted.some(isItsCa)) return true;
  const next = between.find(isItsCa);
  const others = between.filter((each) => each !== next);
  return next !== undefined && chainsTo(next, others, trusted, at);
}

export function hasIssued(ca: X509Certificate, certificate: X509Certificate): boolean {
  return ca.ca && certificate.checkIssued(ca) && certificate.verify(ca.publicKey);
}

function matchesPrivateKey(certificate: X509Certificate, pem: string | undefined): boolean {
  if (!pem) return false;
  try {
    return certificate.checkPrivateKey(createPrivateKey(pem));
  } catch {
    // The key can't be parsed. The error is dropped, so that nothing of the key is revealed.
    return false;
  }
}

function missingNames(certificate: X509Certificate, wanted: CertificateRotation): string[] {
  const { subject, subjectAltName = "" } = certificate;
  const names = subjectAltName.split(", ");
  const hasCommonName = subject.split("\n").includes(`CN=${wanted.commonName}`);
  return [
    ...(hasCommonName ? [] : [wanted.commonName]),
    ...wanted.altNames.filter((name) => !names.includes(`DNS:${name}`)),
    ...wanted.ipSans.filter((address) => certificate.checkIP(address) === undefined),
  ];
}

const RoleReading = z.object({
  data: z.object({
    allowed_uri_sans: z.array(z.string()).nullish(),
    generate_lease: z.boolean().nullish(),
    no_store: z.boolean(),
  }),
});

/** Why the role's certificates can't be rotated, and how to fix that; undefined if they can. */
async function certificateRoleDefect(
  http: ApiHttp,
  mount: string,
  role: string,
): Promise<string | undefined> {
  const path = `/v1/${mount}/roles/${role}`;
  const found = (await http.read({ method: "GET", path }, RoleReading))?.value.data;
  const defect = found ? defectOf(found) : "the role does not exist: create it";
  return defect && `${mount}/roles/${role}: ${defect}`;
}

function defectOf(role: z.infer<typeof RoleReading>["data"]): string | undefined {
  if (role.no_store) {
    return "the role's certificates are not stored, so they can't be revoked: set no_store to false";
  }
  if (role.generate_lease) {
    return "the role's certificates are revoked when Drover's login ends: set generate_lease to false";
  }
  if (role.allowed_uri_sans?.length) return undefined;
  return "Drover can't mark the role's certificates with a URI SAN: set allowed_uri_sans to drover://*";
}

/** The certificates in a secret. */
interface Certificates {
  /** The leaf certificate. */
  readonly own: X509Certificate;
  /** The intermediates that are stored with the certificate. */
  readonly between: readonly X509Certificate[];
  /** The CAs to trust; undefined when the secret has no field `ca`. */
  readonly cas: readonly X509Certificate[] | undefined;
}

/** @throws {PortError} `invalid` when the secret has no certificate. */
export function certificatesOf({ certificate, ca }: Value): Certificates {
  const [own, ...between] = readField("certificate", certificate);
  if (!own) {
    const text = "the secret has no field certificate in PEM: put the certificate into it";
    throw new PortError("vault", "invalid", text);
  }
  return { own, between, cas: ca ? readField("ca", ca) : undefined };
}

export function readField(field: string, pem = ""): X509Certificate[] {
  try {
    return readCertificates(pem);
  } catch (cause) {
    const text = `the secret's field ${field} can't be read: it has to be a certificate in PEM`;
    throw new PortError("vault", "invalid", text, { cause });
  }
}

const PEM_CERTIFICATE = /-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g;

/** The certificates in a PEM text, in their order; empty if there are none. */
export function readCertificates(pem: string): X509Certificate[] {
  return (pem.match(PEM_CERTIFICATE) ?? []).map((each) => new X509Certificate(each));
}

/** A PEM bundle of the certificates, without duplicates. */
export function bundleOf(certificates: readonly X509Certificate[]): string {
  const all = new Map(certificates.map((each) => [each.fingerprint256, each.toString()]));
  return [...all.values()].join("");
}

/** The serial number as Vault writes it: `0a:1b:2c`. */
export function serialOf({ serialNumber }: X509Certificate): string {
  return (serialNumber.toLowerCase().match(/../g) ?? []).join(":");
}

/** Whether a time is within the certificate's validity period. */
export function isValidAt({ validFromDate, validToDate }: X509Certificate, at: Date): boolean {
  return validFromDate <= at && at < validToDate;
}

export function certificateStatus(certificate: X509Certificate): CredentialStatus {
  return credentialStatus(
    serialOf(certificate),
    certificate.validFromDate,
    certificate.validToDate,
  );
}
