import * as z from "zod";
import type { ApiClientOptions, ApiHttp } from "../../clients/http/api.ts";
import { NOMAD, NOMAD_FOR_OTHERS } from "../../clients/nomad/index.ts";
import { PLATFORM_NAMESPACE } from "../../contracts/config/platform.ts";
import { SNAPSHOT_POLICY } from "../../contracts/snapshots.ts";
import { PortError } from "../../engine/ports/index.ts";
import type { NomadServers, Part, Secrets, Starter } from "../ports.ts";
import { findNamed, openAcls } from "./acls.ts";

interface NomadServersOptions {
  /** As the servers are reached, with the management token. */
  readonly nomad: ApiClientOptions;
  /** Drover's own name. */
  readonly deployment: string;
  /** Those of the configured pools and sites. */
  readonly nodePools: readonly string[];
  readonly secrets: Secrets;
  readonly names: Starter["names"];
  /** The text of a policy in infra/policies. */
  readonly policy: (name: string) => string;
}

const NAMESPACES = { what: "namespace", list: "/v1/namespaces", path: "/v1/namespace" };
const NODE_POOLS = { what: "node pool", list: "/v1/node/pools", path: "/v1/node/pools" };

/** Where Nomad publishes the keys that it signs workload identities with. */
export const SIGNING_KEYS_PATH = "/.well-known/jwks.json";
const SigningKeys = z.object({ keys: z.array(z.unknown()) });

/** Nomad's servers, as first-start sets them up. */
export function createNomadServers(options: NomadServersOptions): NomadServers {
  const { nomad, deployment, nodePools, secrets, names, policy } = options;
  const { http, ...acls } = openAcls("nomad", NOMAD, NOMAD_FOR_OTHERS, nomad);

  /** Nomad chooses the token, so it is stored once it is made. */
  const policyWithToken = (name: string, file: string, secret: string): Part[] => [
    policyPart(http, name, policy(file)),
    {
      name: `Nomad token ${name}`,
      read: async () => (await acls.knows((await secrets.read(secret))?.token)) && {},
      async write() {
        const tokenName = `${name} ${deployment}`;
        await removeTokens(http, tokenName);
        await secrets.put(secret, { token: await createToken(http, tokenName, name) });
      },
    },
  ];

  return {
    ...acls,
    async hasSigningKeys() {
      const found = await http.read({ method: "GET", path: SIGNING_KEYS_PATH }, SigningKeys);
      return Boolean(found?.value.keys.length);
    },
    async parts() {
      return [
        ...policyWithToken("drover", "nomad-drover", names.nomadToken),
        ...policyWithToken(SNAPSHOT_POLICY, "nomad-snapshots", names.nomadSnapshotToken),
        namedPart(http, NAMESPACES, PLATFORM_NAMESPACE),
        ...policyWithToken("platform", "nomad-platform", names.nomadPlatformToken),
        // Nomad itself creates a pool only with its first node, and refuses jobs for it until then.
        ...[...new Set(nodePools)].map((pool) => ({
          ...namedPart(http, NODE_POOLS, pool),
          isRequired: true,
        })),
      ];
    },
  };
}

const Policy = z.looseObject({ Rules: z.string() });

function policyPart(http: ApiHttp, Name: string, Rules: string): Part {
  const path = `/v1/acl/policy/${Name}`;
  return {
    name: `Nomad policy ${Name}`,
    wanted: { Rules },
    read: async () => (await http.read({ method: "GET", path }, Policy))?.value,
    write: ({ Rules, Description, JobACL }) =>
      http.send({ method: "PUT", path, body: { Name, Rules, Description, JobACL } }),
  };
}

/** Something that only has to exist. Its settings are the operators'. */
function namedPart(http: ApiHttp, { what, list, path }: typeof NAMESPACES, Name: string): Part {
  return {
    name: `Nomad ${what} ${Name}`,
    read: () => findNamed(http, list, Name),
    write: () => http.send({ method: "PUT", path, body: { Name } }),
  };
}

const TOKEN_PATH = "/v1/acl/token";
const Token = z.object({ SecretID: z.string().min(1) });
const Listed = z.array(z.object({ AccessorID: z.string(), Name: z.string() }));

async function createToken(http: ApiHttp, Name: string, policy: string): Promise<string> {
  const body = { Name, Type: "client", Policies: [policy] };
  const made = await http.read({ method: "PUT", path: TOKEN_PATH, body }, Token);
  if (made) return made.value.SecretID;
  throw new PortError("nomad", "invalid", `PUT ${TOKEN_PATH}: Nomad has made no token`);
}

/** Removes tokens that were made and never stored, because the function died in between. */
async function removeTokens(http: ApiHttp, name: string): Promise<void> {
  const found = await http.read({ method: "GET", path: "/v1/acl/tokens" }, Listed);
  for (const { AccessorID, Name } of found?.value ?? []) {
    if (Name !== name) continue;
    await http.send({ method: "DELETE", path: `${TOKEN_PATH}/${AccessorID}`, repeatable: true });
  }
}
