import { generateKeyPairSync, type KeyObject, sign, X509Certificate } from "node:crypto";
import { GetPublicKeyCommand, SignCommand } from "@aws-sdk/client-kms";
import { AwsError } from "./context.ts";
import { type Api, operation } from "./operations.ts";

/** KMS with one key: that of a cluster's CA. */
export class KmsModel {
  #keys: { readonly publicKey: KeyObject; readonly privateKey?: KeyObject } | undefined;

  get publicKey(): KeyObject {
    return this.#pair.publicKey;
  }

  /** @throws {AwsError} after `standInFor`. */
  sign(message: Uint8Array): Buffer {
    const { privateKey } = this.#pair;
    if (privateKey) return sign("sha256", message, privateKey);
    throw new AwsError("KMSInvalidStateException", "The model has only the public key.");
  }

  /** What happens when the stack is deleted and created again. */
  replaceKey(): void {
    this.#keys = undefined;
  }

  /** Answers with the public key of a CA that was made elsewhere. */
  standInFor(certificate: string): void {
    this.#keys = { publicKey: new X509Certificate(certificate).publicKey };
  }

  get #pair() {
    this.#keys ??= generateKeyPairSync("ec", { namedCurve: "P-256" });
    return this.#keys;
  }
}

/** KMS, as far as Drover's functions use it. */
export function kmsApi({ kms }: { readonly kms: KmsModel }): Api {
  return {
    name: "kms",
    operations: [
      operation(GetPublicKeyCommand, () => ({
        PublicKey: kms.publicKey.export({ type: "spki", format: "der" }),
      })),
      operation(SignCommand, ({ Message }) => ({ Signature: kms.sign(Message) })),
    ],
  };
}
