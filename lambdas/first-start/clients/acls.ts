import * as z from "zod";
import {
  type Api,
  type ApiClientOptions,
  type ApiHttp,
  openApi,
} from "../../../core/clients/http/api.ts";
import {
  type Product,
  SNAPSHOT_PATHS,
  TRANSFER_SECONDS,
} from "../../../core/contracts/stored/snapshots.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { AclServers } from "../ports.ts";

/** Calls to Consul or Nomad with the management token, or with another token. */
export interface AclApi extends Omit<AclServers, "parts"> {
  readonly http: ApiHttp;
  /** The API with another token. */
  as(token: string | undefined): ApiHttp;
}

/**
 * Opens the ACL API of Consul or Nomad, which share the same bootstrap calls.
 * @param foreignTokenApi the same API, for tokens that the server may not know.
 * @param options the connection options, with the management token.
 */
export function openAcls(
  product: Product,
  api: Api,
  foreignTokenApi: Api,
  options: ApiClientOptions,
): AclApi {
  const { http, transport } = openApi(api, options);

  function as(token: string | undefined): ApiHttp {
    const { refreshToken: _refreshToken, ...others } = {
      ...options,
      transport,
      token: async () => token,
    };
    return openApi(foreignTokenApi, others).http;
  }

  async function knows(token: string | undefined): Promise<boolean> {
    if (!token) return false;
    return (await as(token).send({ method: "GET", path: "/v1/acl/token/self" })) !== undefined;
  }

  return {
    http,
    as,
    knows,
    restore: (token, file) => sendSnapshot(product, as(token), file),
    async isBootstrapped() {
      const cached = await options.token();
      if (await knows(cached)) return true;
      // An operator may have replaced the management token since it was cached.
      const stored = await options.refreshToken?.();
      return stored !== cached && knows(stored);
    },
    async hasLeader() {
      const leader = await http.read({ method: "GET", path: "/v1/status/leader" }, z.string());
      return Boolean(leader?.value);
    },
    async bootstrap(token) {
      const secret = token ?? (await options.token());
      const secrets = secret ? [secret] : [];
      const body = { BootstrapSecret: secret };
      const path = "/v1/acl/bootstrap";
      const answer = await http.send({ method: "PUT", path, body, secrets });
      return answer !== undefined;
    },
  };
}

/** Has a product's servers replace their data with that of a snapshot. */
export async function sendSnapshot(
  product: Product,
  http: ApiHttp,
  bodyFile: string,
): Promise<void> {
  const path = SNAPSHOT_PATHS[product];
  if (await http.send({ method: "PUT", path, bodyFile, singleTryTimeoutSeconds: TRANSFER_SECONDS }))
    return;
  throw new PortError(product, "invalid", `PUT ${path}: the server has no such API endpoint`);
}

const Named = z.array(z.object({ Name: z.string(), ID: z.string().optional() }));

/** Finds an entry by name in a list endpoint. */
export async function findNamed(
  http: ApiHttp,
  path: string,
  name: string,
): Promise<z.infer<typeof Named>[number] | undefined> {
  const found = await http.read({ method: "GET", path }, Named);
  return found?.value.find(({ Name }) => Name === name);
}
