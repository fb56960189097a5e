import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { API_PORTS } from "../../../core/contracts/config/cluster.ts";
import type { Oidc } from "../../../core/contracts/config/logins.ts";
import { groupGrants, isLoginName, loginName } from "../../../core/contracts/logins.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { LoginPart, LoginPlan, LoginPorts, Part } from "../ports.ts";
import { mount, mounts, stored } from "./vault-parts.ts";

interface Options {
  readonly policy: (name: string) => string;
  readonly logins: LoginPorts;
}

/** The default mount path of `vault login -method=oidc`. */
const MOUNT = "oidc";
/** Drover recognizes its own mount by this description, so the text must not change. */
const DESCRIPTION = "Logins of Drover's configuration";
const ROLE = "drover";
const POLICIES = "sys/policies/acl";
const GROUPS = "identity/group/name";
/** Vault contacts the provider before it accepts the discovery URL. */
const DISCOVERY_SECONDS = 15;

const Keys = z.object({ data: z.object({ keys: z.array(z.string()) }) });
const Group = z.object({
  id: z.string(),
  alias: z.object({ name: z.string().optional(), mount_accessor: z.string().optional() }),
});

/**
 * Vault's policies, auth method and groups for the configured logins. Policies are attached to identity groups instead of the
 * role, so that one login gets the policies of all the user's groups, and Vault evaluates them at each request.
 */
export async function vaultLogins(http: ApiHttp, { policy, logins }: Options): Promise<LoginPlan> {
  const { oidc, maxTokenSeconds } = logins.config ?? {};
  const grants = groupGrants(logins.config);
  const groups = [...Map.groupBy(grants, ({ group }) => group)].map(([group, own]) => ({
    group,
    name: loginName("group", `${oidc?.issuer}`, `${oidc?.clientId}`, `${oidc?.groupsClaim}`, group),
    policies: own.map(({ name }) => name).sort(),
  }));
  const found = (await mounts(http, "auth"))[`${MOUNT}/`];
  const isOurs = found?.description === DESCRIPTION;
  const removal = (name: string, path = name) => ({
    name: `${name} in Vault`,
    remove: () => http.send({ method: "DELETE", path: `/v1/${path}` }),
  });
  async function unwanted(folder: string, wanted: readonly { readonly name: string }[]) {
    const call = { method: "GET", path: `/v1/${folder}`, query: { list: "true" } } as const;
    return ((await http.read(call, Keys))?.value.data.keys ?? [])
      .filter((key) => isLoginName(key) && !wanted.some(({ name }) => name === key))
      .map((key) => removal(`${folder}/${key}`));
  }
  const obsolete = [...(await unwanted(POLICIES, grants)), ...(await unwanted(GROUPS, groups))];
  if (!oidc) {
    const method = isOurs ? [removal(`auth/${MOUNT}`, `sys/auth/${MOUNT}`)] : [];
    return { parts: [], obsolete: [...obsolete, ...method] };
  }
  if (found && !isOurs) return { parts: [MOUNT_CONFLICT], obsolete };
  const config = { listing_visibility: "unauth" };
  const provider = providerPart(http, oidc, logins);
  const members = groups.map(({ name, group, policies }) =>
    groupParts(http, name, group, policies),
  );
  const parts = [
    ...grants.map(({ name, role, team }) =>
      stored(http, `${POLICIES}/${name}`, {
        policy: policy(`vault-${role}`).replaceAll("TEAM", team?.name ?? ""),
      }),
    ),
    mount(http, "auth", MOUNT, { type: "oidc", description: DESCRIPTION, config }),
    stored(http, `auth/${MOUNT}/role/${ROLE}`, {
      role_type: "oidc",
      user_claim: oidc.userClaim,
      user_claim_json_pointer: oidc.userClaim.startsWith("/"),
      groups_claim: oidc.groupsClaim,
      oidc_scopes: oidc.scopes,
      bound_audiences: [oidc.clientId],
      bound_claims: { [oidc.groupsClaim]: groups.map(({ group }) => group) },
      allowed_redirect_uris: [
        "http://localhost:8250/oidc/callback",
        `https://localhost:${API_PORTS.vault}/ui/vault/auth/${MOUNT}/oidc/callback`,
      ],
      token_ttl: maxTokenSeconds,
      token_max_ttl: maxTokenSeconds,
    }),
    ...members.map(({ group }) => group),
    // Comes late, because only this part needs the provider to be reachable.
    provider,
    // The aliases depend on the provider part, because a mount whose update failed still trusts the earlier provider.
    ...members.map(({ alias }) => ({ ...alias, needs: provider })),
  ];
  return { parts, obsolete };
}

const MOUNT_CONFLICT: Part = {
  name: `auth/${MOUNT} in Vault`,
  read: async () => undefined,
  async write() {
    const fix = `"vault auth move auth/${MOUNT} auth/ANOTHER" frees the path`;
    throw new PortError("vault", "invalid", `somebody else has enabled auth/${MOUNT}: ${fix}`);
  },
};

/** An identity group, and the alias that maps the members of a provider's group into it. */
function groupParts(
  http: ApiHttp,
  name: string,
  alias: string,
  policies: readonly string[],
): { readonly group: Part; readonly alias: Part } {
  const group = stored(http, `${GROUPS}/${name}`, { type: "external", policies }, "patch");
  const accessor = async () => (await mounts(http, "auth"))[`${MOUNT}/`]?.accessor;
  const aliasPart: Part = {
    name: `the alias of ${group.name}`,
    async read() {
      const found = Group.safeParse(await group.read()).data?.alias;
      return found?.name === alias && found.mount_accessor === (await accessor()) && found;
    },
    async write() {
      const id = Group.safeParse(await group.read()).data?.id;
      // Without a `canonical_id`, Vault would create a new group for the alias.
      if (!id) throw new PortError("vault", "invalid", `there is no ${group.name}`);
      const body = { name: alias, mount_accessor: await accessor(), canonical_id: id };
      await http.send({ method: "POST", path: "/v1/identity/group-alias", body });
    },
  };
  return { group, alias: aliasPart };
}

function providerPart(http: ApiHttp, oidc: Oidc, logins: LoginPorts): LoginPart {
  const name = `auth/${MOUNT}/config`;
  return {
    ...stored(http, name, {
      oidc_discovery_url: oidc.issuer,
      oidc_discovery_ca_pem: oidc.ca ?? "",
      oidc_client_id: oidc.clientId,
      jwt_supported_algs: ["RS256", "ES256"],
      default_role: ROLE,
    }),
    hasSecret: true,
    async write(settings) {
      const { value } = await logins.clientSecret();
      const body = { ...settings, oidc_client_secret: value };
      const call = { method: "POST", path: `/v1/${name}`, body, secrets: [value] } as const;
      await http.send({ ...call, singleTryTimeoutSeconds: DISCOVERY_SECONDS });
    },
  };
}
