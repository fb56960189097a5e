import { createHash } from "node:crypto";
import { createReadStream } from "node:fs";
import { pipeline } from "node:stream/promises";
import { createGunzip } from "node:zlib";
import { extract } from "tar-stream";
import type { Product } from "../../../core/contracts/stored/snapshots.ts";
import { PortError } from "../../../core/engine/ports/index.ts";

const SUMS = "SHA256SUMS";

/**
 * Verifies a snapshot without holding it in memory. All three products write a gzipped tar archive with their data and its
 * checksums. They send status 200 before the data, so a failure halfway through shows only as a damaged archive.
 * @returns the SHA-256 of the file, in base64.
 * @throws {PortError} saying what is wrong with the archive.
 */
export async function verifyArchive(product: Product, file: string): Promise<string> {
  const damaged = (why: string, cause?: unknown) =>
    new PortError(product, "invalid", `the snapshot is damaged: ${why}`, { cause });
  const { sha256, digests, sums } = await readArchive(file).catch((cause: unknown) => {
    throw damaged(String(cause), cause);
  });
  for (const name of ["meta.json", "state.bin"]) {
    if (sums.includes(`${digests.get(name)}  ${name}`)) continue;
    throw damaged(`${name} is missing or does not match its checksum`);
  }
  if (product === "vault" && !digests.has(`${SUMS}.sealed`)) {
    throw damaged(`${SUMS}.sealed is missing: check that Vault can use its auto-unseal KMS key`);
  }
  return sha256;
}

async function readArchive(file: string) {
  const whole = createHash("sha256");
  const digests = new Map<string, string>();
  let sums = "";
  const entries = extract();
  async function readEntries(): Promise<void> {
    for await (const entry of entries) {
      const hash = createHash("sha256");
      for await (const chunk of entry) {
        hash.update(chunk as Buffer);
        if (entry.header.name === SUMS) sums += chunk;
      }
      digests.set(entry.header.name, hash.digest("hex"));
    }
  }
  const bytes = createReadStream(file).on("data", (chunk) => whole.update(chunk));
  await Promise.all([pipeline(bytes, createGunzip(), entries), readEntries()]);
  return { sha256: whole.digest("base64"), digests, sums: sums.split("\n") };
}
