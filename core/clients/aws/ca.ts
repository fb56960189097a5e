import { createPublicKey, type KeyObject, X509Certificate } from "node:crypto";
import { GetPublicKeyCommand, KMSClient } from "@aws-sdk/client-kms";
import { SSMClient } from "@aws-sdk/client-ssm";
import type { Config } from "../../contracts/config/index.ts";
import { caKeyAlias, caParameter } from "../../contracts/stored/certificates.ts";
import { readParameter } from "./parameter-store.ts";
import { MissingParameter, type OpenClient, sdkCall } from "./sdk.ts";

/**
 * Reads a CA certificate from Parameter Store. If Drover created the cluster, the certificate must match the CA key in KMS.
 * The parameter alone can't be trusted: many roles may write parameters, and it may be left from a destroyed deployment.
 * @throws {MissingParameter} until issue-certificates has stored the matching certificate.
 */
export async function readCa(
  name: string,
  { config, openClient }: { readonly config: Config; readonly openClient: OpenClient },
): Promise<string> {
  const text = await readParameter(openClient(SSMClient), name);
  if (!config.cluster || name !== caParameter(config.name)) return text;
  const ca = caOf(await readCaKey(openClient(KMSClient), config.name), text);
  if (ca) return `${ca}`;
  const why = `${name} does not hold the CA certificate for the KMS key ${caKeyAlias(config.name)}; the function issue-certificates replaces it within a minute`;
  throw new MissingParameter("ssm", "invalid", why);
}

/** The public key of a cluster's CA. */
export async function readCaKey(kms: KMSClient, deployment: string): Promise<KeyObject> {
  const { PublicKey = [] } = await sdkCall("kms", "kms:GetPublicKey", () =>
    kms.send(new GetPublicKeyCommand({ KeyId: caKeyAlias(deployment) })),
  );
  return createPublicKey({ key: Buffer.from(PublicKey), type: "spki", format: "der" });
}

/** The first certificate in the PEM text, if it is a CA certificate signed by `key`. */
export function caOf(key: KeyObject, pem: string): X509Certificate | undefined {
  const certificate = parseCertificate(pem);
  return certificate?.verify(key) && certificate.ca ? certificate : undefined;
}

/** The first certificate in a text, if there is one. */
export function parseCertificate(pem: string): X509Certificate | undefined {
  try {
    return new X509Certificate(pem);
  } catch {
    return undefined;
  }
}
