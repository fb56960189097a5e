import * as z from "zod";
import { Instant } from "../util/time.ts";

/** What a machine writes into its request parameter (infra/machines/certificate.sh). Drover creates it as `{}`. */
export const CertificateRequest = z.object({
  /** The P-256 key that it wants a certificate for, in PEM. It can ask for nothing else. */
  publicKey: z.string().optional(),
  /** When the first of the certificates expires that its agents present. */
  inUseUntil: Instant.optional(),
});
export type CertificateRequest = z.output<typeof CertificateRequest>;

/** Drover's answer, both in PEM. */
export const IssuedCertificate = z.object({ certificate: z.string(), ca: z.string() });
export type IssuedCertificate = z.output<typeof IssuedCertificate>;

/**
 * The folders of the two parameters, which are named after the machine and tagged like its introduction. They are apart
 * from the introductions, so that issue-certificates can list them without reading a secret.
 * @param path of the introductions.
 */
export function certificatePaths(path: string) {
  return { requests: `${path}/certificate-requests`, issued: `${path}/certificates` };
}

/** The alias of the CA's private key in KMS. */
export function caKeyAlias(deployment: string): string {
  return `alias/${deployment}-ca`;
}

/** The parameter with the CA's certificate. */
export function caParameter(deployment: string): string {
  return `/drover/${deployment}/ca.pem`;
}
