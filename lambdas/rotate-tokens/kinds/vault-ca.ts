import { randomBytes, type X509Certificate } from "node:crypto";
import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import type { VaultSession } from "../../../core/clients/vault/session.ts";
import { type CaRotation, MIN_CA_PERIODS } from "../../../core/contracts/config/vault-ca.ts";
import type { TrustedCa } from "../../../core/contracts/config/watched.ts";
import { formatTime } from "../../../core/contracts/util/time.ts";
import { type Clock, PortError } from "../../../core/engine/ports/index.ts";
import type { CredentialStatus, Issuing, Kind, Value } from "../ports.ts";
import {
  bundleOf,
  certificateStatus,
  certificatesOf,
  chainsTo,
  hasIssued,
  type Issuer,
  isTrusted,
  isValidAt,
  readCertificates,
  readField,
  readIssuer,
  readIssuers,
  serialOf,
} from "./vault-certificate.ts";

interface VaultCaOptions extends Pick<Issuing, "certificates"> {
  readonly session: VaultSession;
  readonly rotation: CaRotation;
  /** The deployment's name. */
  readonly deployment: string;
  readonly clock: Clock;
  /** The CAs with which Drover itself checks servers. */
  readonly ownTrust: () => Promise<readonly TrustedCa[]>;
}

const Keys = z.object({
  data: z.object({ key_info: z.record(z.string(), z.object({ key_name: z.string() })) }),
});
const Default = z.object({
  data: z.object({ default: z.string(), default_follows_latest_issuer: z.boolean().nullish() }),
});

/** The accessor prefix of a key without an issuer. A crash while creating an intermediate CA can leave such a key. */
const KEY_PREFIX = "key/";

/**
 * The default issuer of a PKI secrets engine. Its accessor is the issuer's id. The private key never leaves the engine: the
 * secret holds the bundle of CAs to trust, with this issuer first.
 */
export function vaultCaKind(options: VaultCaOptions): Kind {
  const { session, rotation, deployment, clock, certificates, ownTrust } = options;
  const { http } = session;
  const { name, mount, parent } = rotation;
  const uriFor = (attempt: string) => `drover://${deployment}/${name}/${attempt}`;
  const keyNameFor = (attempt: string) => `drover.${deployment}.${name}.${attempt}`;
  const send = (path: string, body = {}) =>
    http.send({ method: "POST", path: `/v1/${path}`, body, repeatable: true });
  const trusted = async () =>
    (await readIssuers(http, mount)).filter((each) => isTrusted(each, clock.now()));

  async function issuerIn(value: Value): Promise<Issuer | undefined> {
    const first = firstCa(value);
    return (await trusted()).find(({ certificate }) => isSame(certificate, first));
  }

  /**
   * Whether the default issuer is the secret's first CA. If a restore of Vault has lost that CA, an older CA of the secret's
   * bundle is accepted too.
   */
  async function isExpectedIssuer({ certificate }: Issuer, value: Value): Promise<boolean> {
    if (isSame(certificate, firstCa(value))) return true;
    return includes(readField("ca", value.ca), certificate) && !(await issuerIn(value));
  }

  async function readDefault(): Promise<{ id: string | undefined; defect: string | undefined }> {
    const path = `/v1/${mount}/config/issuers`;
    const data = (await http.read({ method: "GET", path }, Default))?.value.data;
    const defect = data?.default_follows_latest_issuer
      ? `${mount}/config/issuers: a new CA would issue certificates before clients trust it: set default_follows_latest_issuer to false`
      : undefined;
    return { id: data?.default || undefined, defect };
  }

  async function keysWithoutIssuer(prefix: string): Promise<string[]> {
    const list = { method: "GET", path: `/v1/${mount}/keys/`, query: { list: "true" } } as const;
    const keys = (await http.read(list, Keys))?.value.data.key_info ?? {};
    const used = new Set((await readIssuers(http, mount)).map(({ keyId }) => keyId));
    return Object.entries(keys)
      .filter(([id, { key_name }]) => key_name.startsWith(prefix) && !used.has(id))
      .map(([id]) => `${KEY_PREFIX}${id}`);
  }

  async function checkMint(before: Value): Promise<void> {
    const { id: current, defect } = await readDefault();
    if (defect) throw invalid(defect);
    const issuer = current && (await readIssuer(http, mount, current));
    if (issuer && !(await isExpectedIssuer(issuer, before))) {
      throw invalid(
        `${mount}: the default issuer ${current} is not the first CA in the secret: put its certificate there, or change the default`,
      );
    }
  }

  return {
    isRenewed: false,
    checkMint,

    // Not repeatable: each call makes another CA.
    async mint(attempt, before) {
      await checkMint(before);
      const others = (await trusted()).map(({ certificate }) => certificate);
      // Key names must be unique, and a call whose response was lost may already have used a name.
      const keyName = `${keyNameFor(attempt)}.${randomBytes(4).toString("hex")}`;
      const id = await createCa(http, rotation, keyName, uriFor(attempt));
      const made = id && (await readIssuer(http, mount, id));
      if (!made) throw invalid(`${mount}: Vault does not list the newly created CA as an issuer`);
      const ca = bundleOf([made.certificate, ...made.chain, ...others]);
      return { ...issuerStatus(made), value: { ca, accessor: made.id } };
    },

    async madeFor(attempt) {
      const keys = await keysWithoutIssuer(keyNameFor(attempt ?? ""));
      // A CA of an earlier attempt is no orphan: its certificates may be in use.
      if (!attempt) return keys;
      const issuers = (await trusted()).filter(({ certificate }) =>
        certificate.subjectAltName?.includes(`URI:${uriFor(attempt)}`),
      );
      return [...issuers.map(({ id }) => id), ...keys];
    },

    async identify(value) {
      const found = await issuerIn(value);
      return found && issuerStatus(found);
    },

    async lookUp(accessor) {
      if (accessor.startsWith(KEY_PREFIX)) {
        return (await keysWithoutIssuer("")).includes(accessor) ? { accessor } : undefined;
      }
      const found = await readIssuer(http, mount, accessor);
      return found && isTrusted(found, clock.now()) ? issuerStatus(found) : undefined;
    },

    async test(value) {
      const issuer = await issuerIn(value);
      const why = issuer
        ? ((await readDefault()).defect ??
          lifetimeDefect(issuer, rotation) ??
          (await tryIssuing(http, issuer, rotation)))
        : `${mount}: the CA is revoked, expired or missing`;
      return why === undefined ? { works: true } : { works: false, why };
    },

    async revoke(accessor) {
      if (accessor.startsWith(KEY_PREFIX)) {
        await http.send({ method: "DELETE", path: `/v1/${mount}/${accessor}`, repeatable: true });
        return;
      }
      const issuer = await readIssuer(http, mount, accessor);
      if (!issuer || issuer.isRevoked) return;
      if ((await readDefault()).id === accessor) {
        throw invalid(`${mount}: ${accessor} can't be revoked while it is the default issuer`);
      }
      // Only the parent engine, which signed the intermediate, can put it on a revocation list.
      if (parent && !isRoot(issuer.certificate)) {
        await send(`${parent.mount}/revoke`, { serial_number: serialOf(issuer.certificate) });
      }
      await send(`${mount}/issuer/${accessor}/revoke`);
    },

    issuing: {
      certificates,
      current: async () => (await readDefault()).id,
      makeDefault: async (id) => void (await send(`${mount}/config/issuers`, { default: id })),
      isTrustedBy: (ca, consumerValue) => includes(readField("ca", consumerValue.ca), firstCa(ca)),
      hasIssued: (ca, consumerValue) => hasIssued(firstCa(ca), certificatesOf(consumerValue).own),
      configFieldsNotTrustingNewCa: async (ca, old) =>
        (await ownTrust())
          .filter(({ pem }) => trustsOnlyOld(readCertificates(pem), ca, old, clock.now()))
          .flatMap(({ fields }) => fields),
    },
  };
}

const Text = z.string().min(1);

/** Creates a root, or an intermediate that the parent signs. @returns the issuer's id. */
async function createCa(
  http: ApiHttp,
  { commonName, keyType, keyBits, ttlSeconds, parent, mount }: CaRotation,
  keyName: string,
  uri: string,
): Promise<string | undefined> {
  const names = { common_name: commonName, uri_sans: uri };
  const key = { ...names, key_name: keyName, key_type: keyType, key_bits: keyBits };
  const ttl = `${ttlSeconds}s`;
  if (!parent) {
    const body = { ...key, ttl, issuer_name: keyName };
    return (await post(http, `${mount}/root/rotate/internal`, body, { issuer_id: Text })).issuer_id;
  }
  const generate = `${mount}/intermediate/generate/internal`;
  const { csr, key_id } = await post(http, generate, key, { csr: Text, key_id: Text });
  const { certificate, issuing_ca, ca_chain } = await post(
    http,
    `${parent.mount}/root/sign-intermediate`,
    { ...names, ttl, csr },
    { certificate: Text, issuing_ca: Text, ca_chain: z.array(Text).nullish() },
  );
  // Import the certificate with its chain, so that the engine returns the root with each certificate that it issues.
  const chain = [certificate, ...(ca_chain ?? [issuing_ca])].flatMap(readCertificates);
  const { mapping } = await post(
    http,
    `${mount}/intermediate/set-signed`,
    { certificate: bundleOf(chain) },
    { mapping: z.record(z.string(), z.string()) },
  );
  return Object.keys(mapping).find((issuer) => mapping[issuer] === key_id);
}

async function post<Shape extends z.ZodRawShape>(
  http: ApiHttp,
  path: string,
  body: Record<string, unknown>,
  answer: Shape,
): Promise<z.infer<z.ZodObject<Shape>>> {
  const call = { method: "POST", path: `/v1/${path}`, body } as const;
  const found = await http.read(call, z.object({ data: z.object(answer) }));
  if (found) return found.value.data;
  throw invalid(`POST ${call.path}: Vault returned no data`);
}

function lifetimeDefect(issuer: Issuer, { everySeconds }: CaRotation): string | undefined {
  const { lifeSeconds = 0 } = issuerStatus(issuer);
  if (lifeSeconds < MIN_CA_PERIODS * everySeconds) {
    return `the CA is valid for ${lifeSeconds} s, less than ${MIN_CA_PERIODS} times everySeconds: raise the engine's max_lease_ttl`;
  }
  const earlierParent = issuer.chain.find(
    (each) => each.validToDate < issuer.certificate.validToDate,
  );
  const end = earlierParent && formatTime(earlierParent.validToDate);
  return end && `a parent CA expires earlier, at ${end}: renew the parent, or lower ttlSeconds`;
}

/** Issues a test certificate and revokes it. @returns the CA's problem. A 403 says nothing about the CA, and is thrown. */
async function tryIssuing(
  http: ApiHttp,
  { id, certificate: ca }: Issuer,
  { mount, role, testName }: CaRotation,
): Promise<string | undefined> {
  try {
    const path = `${mount}/issuer/${id}/issue/${role}`;
    const made = await post(
      http,
      path,
      { common_name: testName, ttl: "60s" },
      { certificate: Text },
    );
    const [leaf] = readCertificates(made.certificate);
    if (!leaf || !hasIssued(ca, leaf))
      return `${path}: the test certificate is not signed by this CA`;
    const body = { serial_number: serialOf(leaf) };
    await http.send({ method: "POST", path: `/v1/${mount}/revoke`, body, repeatable: true });
    return undefined;
  } catch (error) {
    if (error instanceof PortError && error.kind === "invalid") return error.message;
    throw error;
  }
}

/** Whether a TLS client with this bundle accepts certificates of the old CA, and would refuse those of the new one. */
function trustsOnlyOld(bundle: X509Certificate[], ca: Value, old: Value, at: Date): boolean {
  // Servers present the chain up to the root, and only a root in the bundle is a trust anchor.
  const intermediates = [...bundle, ...readField("ca", ca.ca)].filter((each) => !isRoot(each));
  const accepts = (one: X509Certificate) =>
    isValidAt(one, at) && chainsTo(one, intermediates, bundle.filter(isRoot), at);
  const [before, after] = [firstCa(old), firstCa(ca)];
  // A client may have the old intermediate in its bundle because its servers don't present it. It then needs the new one too.
  const isMissing = !isRoot(before) && includes(bundle, before) && !includes(bundle, after);
  return accepts(before) && (isMissing || !accepts(after));
}

function firstCa({ ca }: Value): X509Certificate {
  const [first] = readField("ca", ca);
  if (first) return first;
  throw invalid("the secret has no field ca in PEM: put the default issuer's certificate into it");
}

function issuerStatus({ id, certificate }: Issuer): CredentialStatus {
  return { ...certificateStatus(certificate), accessor: id };
}

function isRoot(ca: X509Certificate): boolean {
  return ca.checkIssued(ca);
}

function isSame(one: X509Certificate, other: X509Certificate): boolean {
  return one.fingerprint256 === other.fingerprint256;
}

function includes(bundle: readonly X509Certificate[], ca: X509Certificate): boolean {
  return bundle.some((each) => isSame(each, ca));
}

function invalid(text: string): PortError {
  return new PortError("vault", "invalid", text);
}
