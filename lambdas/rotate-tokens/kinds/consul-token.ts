import { randomUUID } from "node:crypto";
import * as z from "zod";
import { chunksOf } from "../../../core/clients/aws/sdk.ts";
import { AUTHORIZE_PATH, OWN_TOKEN_PATH } from "../../../core/clients/consul/api.ts";
import { isFiltered } from "../../../core/clients/consul/catalog.ts";
import { createToken, deleteToken, readToken } from "../../../core/clients/consul/index.ts";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import type { Rotation } from "../../../core/contracts/config/rotation.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { AclSession } from "../clients/sessions.ts";
import type { Kind, Value } from "../ports.ts";
import { ACL_TOKEN_FIELDS, aclTokenStatus, aclTokens, TOKEN_PATH, tokenOf } from "./acl-token.ts";
import type { Grants } from "./saved-grants.ts";

interface ConsulTokenOptions {
  readonly session: AclSession;
  readonly rotation: Extract<Rotation, { kind: "consul-token" }>;
  readonly deployment: string;
}

/** Consul's ACL tokens. Drover chooses accessor and secret, so that each token is stored before it exists. */
export function consulTokenKind({ session, rotation, deployment }: ConsulTokenOptions): Kind {
  const { http } = session;
  const { ttlSeconds } = rotation;
  const { kind, labelFor, createAfter } = aclTokens({
    system: "consul",
    session,
    deployment,
    rotation,
    readOwn: (value) => readOwnToken(session, value),
    grantsOf,
    defectOf: (answer) =>
      isFiltered(answer) ? "the token's ACLs filter out some of the results" : undefined,
  });

  /** @returns undefined if the token is no longer valid. @throws {PortError} `invalid` if agents may keep using it. */
  async function readReplaceableToken(value: Value): Promise<TokenReading | undefined> {
    const token = await readOwnToken(session, value);
    if (token && !rotation.catalogOnly)
      await refuseIfTokenWritesServices(session.as(tokenOf(value, "consul")));
    return token;
  }

  return {
    ...kind,

    async checkMint(before) {
      await kind.checkMint(before);
      await readReplaceableToken(before);
    },

    generateValue: async () => ({ token: randomUUID(), accessor: randomUUID() }),

    async mint(attempt, before, generated = {}) {
      const token = tokenOf(generated, "consul");
      const { accessor = "" } = generated;
      const made = await createAfter(await readReplaceableToken(before), async (grants) => {
        const refusal = await createToken(http, {
          AccessorID: accessor,
          SecretID: token,
          Description: labelFor(attempt),
          ...grants,
          ...(ttlSeconds !== undefined && { ExpirationTTL: `${ttlSeconds}s` }),
        });
        // If Consul refused because a token with this accessor and secret exists, an earlier try has created it. The
        // description proves that: a writer of the secret can choose the accessor and the secret, but not the description.
        const found = await readOwnToken(session, generated);
        if (found?.AccessorID === accessor && found.Description === labelFor(attempt)) return found;
        const text = `PUT ${TOKEN_PATH}: the server that answers does not know the new token yet`;
        throw refusal ?? new PortError("consul", "unavailable", text);
      });
      return { ...aclTokenStatus(made), value: generated };
    },

    async lookUp(accessor) {
      const found = await readToken(http, accessor, TokenReading);
      return found && aclTokenStatus(found);
    },

    revoke: (accessor) => deleteToken(http, accessor),
  };
}

/** Consul's limit on authorization checks in one request. */
const MAX_CHECKS_PER_REQUEST = 64;
const Services = z.record(z.string(), z.unknown());
const Verdicts = z.array(z.object({ Segment: z.string(), Allow: z.boolean() }));

/**
 * An agent keeps using the token with which a service was registered. Once that token is deleted, the catalog gets no more
 * updates of the service: a failing check stays `passing` (hashicorp/consul#4372, hashicorp/nomad#13537).
 * @param asOld calls with the token that is to be replaced.
 * @throws {PortError} `invalid` if that token may write a registered service.
 */
async function refuseIfTokenWritesServices(asOld: ApiHttp): Promise<void> {
  const found = await asOld.read({ method: "GET", path: "/v1/catalog/services" }, Services);
  for (const names of chunksOf(Object.keys(found?.value ?? {}), MAX_CHECKS_PER_REQUEST)) {
    const body = names.map((Segment) => ({ Resource: "service", Access: "write", Segment }));
    const call = { method: "POST", path: AUTHORIZE_PATH, body, repeatable: true } as const;
    const writes = (await asOld.read(call, Verdicts))?.value.find(({ Allow }) => Allow);
    if (!writes) continue;
    const why = `the token may write service ${writes.Segment}. Agents keep the token with which a service was registered, and once it is revoked a failing check stays "passing"`;
    const fix =
      "Give the services tokens of their own, or set catalogOnly if the token registers no services with agents";
    throw new PortError(
      "consul",
      "invalid",
      `${why}. ${fix}: docs/tasks/rotate.md, "Consul agents"`,
    );
  }
}

/** Looks a token up with the token itself, which needs no permission; undefined when it is no longer valid. */
export async function readOwnToken(
  session: Pick<AclSession, "as">,
  value: Value,
): Promise<TokenReading | undefined> {
  const call = { method: "GET", path: OWN_TOKEN_PATH } as const;
  return (await session.as(tokenOf(value, "consul")).read(call, TokenReading))?.value;
}

const Links = z.array(z.object({ ID: z.string() })).nullish();
/** Identities are copied to the new token unchanged. */
const Identities = z.array(z.record(z.string(), z.unknown())).nullish();

const TokenReading = z.object({
  ...ACL_TOKEN_FIELDS,
  Description: z.string().default(""),
  Local: z.boolean().default(false),
  Policies: Links,
  Roles: Links,
  ServiceIdentities: Identities,
  NodeIdentities: Identities,
  /** Since Consul 1.17. */
  TemplatedPolicies: Identities,
});
type TokenReading = z.infer<typeof TokenReading>;

/** A token's grants, as the request for a new token takes them. Empty fields are omitted: older Consuls reject unknown ones. */
function grantsOf(token: TokenReading): Grants {
  const { Local, Policies, Roles, ServiceIdentities, NodeIdentities, TemplatedPolicies } = token;
  const ids = (links: TokenReading["Roles"]) => (links ?? []).map(({ ID }) => ({ ID }));
  return {
    Local,
    Policies: ids(Policies),
    Roles: ids(Roles),
    ...(ServiceIdentities?.length && { ServiceIdentities }),
    ...(NodeIdentities?.length && { NodeIdentities }),
    ...(TemplatedPolicies?.length && {
      TemplatedPolicies: TemplatedPolicies.map(withoutServerFields),
    }),
  };
}

/** A templated policy without the fields that Consul has added. */
function withoutServerFields({
  TemplateName,
  TemplateVariables,
  Datacenters,
}: Record<string, unknown>) {
  return { TemplateName, TemplateVariables, Datacenters };
}
