import * as z from "zod";

const FROM_SUMS =
  "must have the checksums of the linux_amd64 and linux_arm64 archives, from the release's SHA256SUMS at releases.hashicorp.com";
const Checksum = z
  .string(FROM_SUMS)
  .regex(/^[0-9a-f]{64}$/, "must be 64 hexadecimal digits in lower case");
const VERSION = "must be a whole version, such as 2.1.1";

const Release = z.strictObject({
  version: z
    .string(VERSION)
    .regex(/^\d+\.\d+\.\d+([-+][a-z0-9.]+)*$/, VERSION)
    .describe("Such as `2.1.1`."),
  sha256: z
    .record(z.enum(["amd64", "arm64"]), Checksum, FROM_SUMS)
    .describe("The checksums of its Linux archives, as `{amd64: …, arm64: …}`."),
});

/** The releases that the machines of a cluster install. */
export const Software = z.strictObject({
  nomad: Release.optional().describe("The release of Nomad."),
  consul: Release.optional().describe("The release of Consul."),
  vault: Release.optional().describe("The release of Vault."),
});
export type Software = z.infer<typeof Software>;
