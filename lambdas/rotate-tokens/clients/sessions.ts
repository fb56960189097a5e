import { CONSUL, CONSUL_WITH_FOREIGN_TOKEN } from "../../../core/clients/consul/api.ts";
import type { ConsulOptions } from "../../../core/clients/consul/index.ts";
import {
  type Api,
  type ApiClientOptions,
  type ApiHttp,
  openApi,
} from "../../../core/clients/http/api.ts";
import {
  NOMAD,
  NOMAD_WITH_FOREIGN_TOKEN,
  type NomadOptions,
} from "../../../core/clients/nomad/index.ts";
import { isRefusal } from "../../../core/engine/ports/index.ts";
import { KEYRING_CALLS } from "../kinds/gossip.ts";
import type { TestResult } from "../ports.ts";

/** Calls to Consul or Nomad, with Drover's token or with another token. */
export interface AclSession {
  readonly http: ApiHttp;
  /** For keyring calls, which every member of the cluster has to answer. */
  readonly forKeyring: ApiHttp;
  /** Calls with another token. A 403 is not retried. */
  as(token: string): ApiHttp;
  close(): void;
}

export function createConsulSession({ datacenter, ...options }: ConsulOptions): AclSession {
  return openSession(
    CONSUL,
    CONSUL_WITH_FOREIGN_TOKEN,
    options,
    datacenter ? { dc: datacenter } : {},
  );
}

export function createNomadSession({ region, ...options }: NomadOptions): AclSession {
  return openSession(NOMAD, NOMAD_WITH_FOREIGN_TOKEN, options, region ? { region } : {});
}

function openSession(
  api: Api,
  foreignTokenApi: Api,
  options: ApiClientOptions,
  query: Readonly<Record<string, string>>,
): AclSession {
  const { refreshToken: _own, ...others } = options;
  const { http, transport, close } = openApi(api, options, { query });
  return {
    http,
    forKeyring: openApi(api, { ...options, ...KEYRING_CALLS, transport }, { query }).http,
    as: (token) =>
      openApi(foreignTokenApi, { ...others, transport, token: async () => token }, { query }).http,
    close,
  };
}

/**
 * Tests a new credential with a call.
 * @param act makes the test call, and returns the problem that it has found, if any.
 * @returns a failed test if `act` has found a problem, or the server has refused the call.
 * @throws {PortError} `unavailable` or `throttled`: whether the credential works is unknown then.
 */
export async function testCredential(act: () => Promise<string | undefined>): Promise<TestResult> {
  try {
    const why = await act();
    return why === undefined ? { works: true } : { works: false, why };
  } catch (error) {
    if (isRefusal(error)) return { works: false, why: error.message };
    throw error;
  }
}
