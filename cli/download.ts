import { createHash } from "node:crypto";
import type { Key } from "openpgp";
import pRetry from "p-retry";
import type { Archive } from "../infra/machines/software.ts";
import { UserError } from "../views/errors.ts";
import { fetchBody, type OnProgress } from "./transfer.ts";

/**
 * Downloads an archive from its vendor.
 * @throws {UserError} unless the archive has the pinned checksum and, for HashiCorp's products, that checksum is signed.
 */
export async function downloadVerified(
  archive: Archive,
  key: ReleaseKey,
  onProgress?: OnProgress,
): Promise<Buffer> {
  const { file, sha256 } = archive;
  const cni = /^cni-plugins-.*-(v[\d.]+)\.tgz$/.exec(file)?.[1];
  const release = cni
    ? `https://github.com/containernetworking/plugins/releases/download/${cni}`
    : await checkPinned(archive, key);
  const content = await download(`${release}/${file}`, undefined, onProgress);
  const actual = createHash("sha256").update(content).digest("hex");
  if (actual === sha256) return content;
  throw new UserError(`${file} has the checksum ${actual} instead of ${sha256}: it was not copied`);
}

/** The pinned checksum is not in HashiCorp's signed list for this version. */
export class UnsignedChecksum extends UserError {}

/**
 * Checks that the pinned checksum of a HashiCorp archive is in the release's signed list.
 * @returns the URL of the release's folder.
 */
export async function checkPinned({ file, sha256 }: Archive, key: ReleaseKey): Promise<string> {
  const [product = "", version = ""] = file.split("_");
  const checksums = await downloadChecksums(product, version, key);
  if (checksums.get(file) === sha256) return `${RELEASES_URL}/${product}/${version}`;
  throw new UnsignedChecksum(
    `the pinned checksum of ${file} is not in the signed list ${listUrl(product, version)}`,
  );
}

export const RELEASES_URL = "https://releases.hashicorp.com";

/**
 * The checksums of a release's archives, by file name.
 * @throws {UserError} unless HashiCorp's key has signed their list.
 */
export async function downloadChecksums(
  product: string,
  version: string,
  key: ReleaseKey,
): Promise<Map<string | undefined, string | undefined>> {
  const signed = await downloadSigned(listUrl(product, version), key);
  const lines = signed.matchAll(/^([0-9a-f]{64}) {2}(.+)$/gm);
  return new Map(lines.map(([, sha256, file]) => [file, sha256]));
}

function listUrl(product: string, version: string): string {
  return `${RELEASES_URL}/${product}/${version}/${product}_${version}_SHA256SUMS`;
}

/**
 * HashiCorp's release key, as listed on https://www.hashicorp.com/trust/security. Only its fingerprint is pinned, and
 * the key itself is downloaded, so that an extension of its expiry date or a revocation takes effect.
 */
const FINGERPRINT = "c874011f0ab405110d02105534365d9472d7468f";

export interface ReleaseKey {
  readonly fingerprint: string;
  read(): Promise<Key>;
}

/** The key that signs HashiCorp's releases. It is downloaded once, when it is first needed. */
export function releaseKey(fingerprint = FINGERPRINT): ReleaseKey {
  let key: Promise<Key> | undefined;
  return { fingerprint, read: () => (key ??= downloadKey(fingerprint)) };
}

const KEY_URL = "https://www.hashicorp.com/.well-known/pgp-key.txt";

async function downloadKey(fingerprint: string): Promise<Key> {
  // Loaded lazily, since no other command needs openpgp.
  const { readKeys } = await import("openpgp");
  // The file can hold several blocks, such as the same key before and after its renewal.
  const blocks = String(await download(KEY_URL)).match(/-----BEGIN.*?-----END[^\n]*/gs) ?? [];
  const keys = await Promise.all(blocks.map((armoredKeys) => readKeys({ armoredKeys })));
  let [key, ...copies] = keys.flat().filter((each) => each.getFingerprint() === fingerprint);
  if (!key) throw new UserError(`${KEY_URL} does not hold HashiCorp's release key ${fingerprint}`);
  for (const copy of copies) key = await key.update(copy);
  return key;
}

async function downloadSigned(url: string, { fingerprint, read }: ReleaseKey): Promise<string> {
  const { createMessage, readSignature, verify } = await import("openpgp");
  const [binary, binarySignature] = await Promise.all([download(url), download(`${url}.sig`)]);
  const key = await read();
  try {
    await verify({
      message: await createMessage({ binary }),
      signature: await readSignature({ binarySignature }),
      verificationKeys: key.toPublic(),
      expectSigned: true,
      // A renewal gives the key a self-signature that is newer than the signatures of earlier releases. Without this
      // option, openpgp would reject those signatures.
      config: { allowInsecureVerificationWithReformattedKeys: true },
    });
  } catch (cause) {
    const why = (cause as Error).message;
    throw new UserError(`${url} has no valid signature of key ${fingerprint}: ${why}`, { cause });
  }
  return binary.toString();
}

const RETRIES = 3;
/** A proxy that scans downloads may send nothing until it has the whole file. */
const IDLE_SECONDS = 300;

/**
 * @param signal limits a caller in a hurry, which gets one attempt.
 * @throws {UserError} with the URL and the cause.
 */
export function download(
  url: string,
  signal?: AbortSignal,
  onProgress?: OnProgress,
): Promise<Buffer> {
  let isPermanentFailure = false;
  const attempt = async (): Promise<Buffer> => {
    try {
      const response = await fetchBody(url, { idleSeconds: IDLE_SECONDS, signal, onProgress });
      if (response.ok) return response.body;
      isPermanentFailure = response.status < 500 && response.status !== 429;
      throw new Error(`HTTP status ${response.status}`);
    } catch (error) {
      const { message, cause } = error as Error;
      const why = cause instanceof Error ? cause.message : message;
      throw new UserError(`can't download ${url}: ${why}`, { cause: error });
    }
  };
  return pRetry(attempt, {
    retries: signal ? 0 : RETRIES,
    minTimeout: 500,
    shouldRetry: () => !isPermanentFailure,
  });
}
