import { GetSecretValueCommand, type SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import * as z from "zod";
import { secretError, stringOf } from "../../../core/clients/aws/secrets-manager.ts";
import { type Api, openApi } from "../../../core/clients/http/api.ts";
import type { Logins } from "../../../core/contracts/config/logins.ts";
import { oneLine } from "../../../core/contracts/util/text.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { LoginPorts } from "../ports.ts";

const PROVIDER: Api = {
  system: "provider",
  title: "the provider",
  tokenHeader: "Authorization",
  addressSetting: "its issuer in cluster.logins",
  meaningOf: (status) => (status >= 500 ? "unavailable" : "invalid"),
  fixForDenied: () => "",
};
const DISCOVERY = { method: "GET", path: "/.well-known/openid-configuration" } as const;
const Discovered = z.object({ issuer: z.string() });

/** The identity providers, as seen from the cluster's network. */
export function createProviders(
  config: Logins | undefined,
  secrets: SecretsManagerClient,
): LoginPorts {
  return {
    config,
    async clientSecret() {
      const SecretId = config?.oidc?.clientSecretName ?? "";
      const answer = await secrets
        .send(new GetSecretValueCommand({ SecretId }))
        .catch((cause: unknown) => {
          throw secretError(SecretId, "secretsmanager:GetSecretValue", cause);
        });
      const value = stringOf(answer, SecretId).trim();
      if (/^[^{]/.test(value)) return { value, version: answer.VersionId ?? "" };
      const text = `secret ${SecretId} must hold only the client secret, as text and not as JSON`;
      throw new PortError("secrets-manager", "invalid", text);
    },
    async discover({ issuer, ca }) {
      const address = issuer.replace(/\/$/, "");
      const options = { address, token: async () => undefined, ...(ca && { tls: { ca } }) };
      const { http, close } = openApi(PROVIDER, { ...options, retry: { retries: 1 } });
      const own = (await http.read(DISCOVERY, Discovered).finally(close))?.value.issuer ?? "";
      if (own === issuer) return;
      const text = `the provider reports its issuer as ${oneLine(own, 200)}: set the issuer in cluster.logins to exactly that value`;
      throw new PortError(PROVIDER.system, "invalid", text);
    },
  };
}
