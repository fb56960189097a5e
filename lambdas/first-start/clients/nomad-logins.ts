import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { API_PORTS } from "../../../core/contracts/config/cluster.ts";
import { aclPattern } from "../../../core/contracts/config/host-volumes.ts";
import { type Logins, type Provider, providersOf } from "../../../core/contracts/config/logins.ts";
import {
  authMethod,
  type GroupGrant,
  groupGrants,
  isLoginName,
  type PipelineGrant,
  pipelineAudience,
  pipelineGrants,
} from "../../../core/contracts/logins.ts";
import type { LoginPart, LoginPlan, LoginPorts, Part, Settings } from "../ports.ts";
import { deleteToken, listTokens, NAMESPACES, namedPart, policyPart } from "./nomad-parts.ts";

interface Options {
  readonly deployment: string;
  readonly policy: (name: string) => string;
  readonly logins: LoginPorts;
}

type Grant = GroupGrant | PipelineGrant;

/**
 * The claim names in each provider's pipeline JWT. `unmerged` is the event in which a run for an unmerged pull request
 * carries a branch's ref. The binding rules exclude it, since such a run could pass for a run on that branch.
 */
const CLAIMS = {
  github: {
    mappings: { repository: "repository", ref: "ref", event_name: "event", actor: "user" },
    unmerged: "pull_request_target",
  },
  gitlab: {
    mappings: {
      project_path: "repository",
      ref_path: "ref",
      pipeline_source: "event",
      user_login: "user",
    },
    unmerged: "merge_request_event",
  },
} as const;

const ALGORITHMS = ["RS256", "ES256"];
const METHOD = "/v1/acl/auth-method";
const RULE = "/v1/acl/binding-rule";
const Named = z.array(z.object({ Name: z.string(), Default: z.boolean().optional() }));
const Rules = z.array(z.object({ ID: z.string(), Description: z.string() }));
const Found = z.looseObject({ Config: z.looseObject({}).optional() });

/** Nomad's namespaces, auth methods, policies and binding rules for the configured logins. */
export async function nomadLogins(http: ApiHttp, options: Options): Promise<LoginPlan> {
  const { config } = options.logins;
  const list = async <Item>(path: string, schema: z.ZodType<Item[]>) =>
    (await http.read({ method: "GET", path }, schema))?.value ?? [];
  const methods = await list(`${METHOD}s`, Named);
  const policies = await list("/v1/acl/policies", Named);
  const rules = await list(`${RULE}s`, Rules);
  const grants = [...pipelineGrants(config), ...groupGrants(config)];
  const providers = providersOf(config);
  const isObsolete = (name: string) =>
    isLoginName(name) && !grants.some((each) => each.name === name);
  const unused = (["oidc", "github", "gitlab"] as const)
    .filter((each) => !providers.some(({ provider }) => provider === each))
    .map(authMethod);
  const remove = (path: string) => http.send({ method: "DELETE", path });

  const obsolete = [
    ...policies
      .filter(({ Name }) => isObsolete(Name))
      .map(({ Name }) => ({
        name: `Nomad policy ${Name}`,
        remove: () => remove(`/v1/acl/policy/${Name}`),
      })),
    ...rules
      .filter(({ Description }) => isObsolete(Description))
      .map(({ ID, Description }) => ({
        name: `Nomad binding rule ${Description}`,
        remove: () => removeRule(http, `${RULE}/${ID}`),
      })),
    ...methods
      .filter(({ Name }) => unused.includes(Name))
      .map(({ Name }) => ({
        name: `Nomad auth method ${Name}`,
        remove: () => remove(`${METHOD}/${Name}`),
      })),
  ];
  if (!config) return { parts: [], obsolete };
  const parts = [
    ...config.teams.map(({ name }) => namedPart(http, NAMESPACES, name)),
    ...providers.flatMap(({ provider }) => {
      const settings = settingsOf(provider, config, options);
      const method = methodPart(http, provider, settings, methods, options.logins);
      const own = grants
        .filter((grant) => grant.provider === provider)
        .flatMap((grant) => [
          ...(grant.role === "administrator"
            ? []
            : [policyPart(http, grant.name, rulesOf(grant, options))]),
          rulePart(http, grant, rules.find((each) => each.Description === grant.name)?.ID),
        ]);
      // The grants depend on the auth method, because a method whose update failed still trusts the earlier provider.
      return [method, ...own.map((part) => ({ ...part, needs: method }))];
    }),
  ];
  return { parts, obsolete };
}

/**
 * Removing a management rule revokes all management tokens from OIDC logins. Such a token has no policy to delete, and does
 * not say which rule created it.
 */
async function removeRule(http: ApiHttp, path: string): Promise<void> {
  const rule = await http.read({ method: "GET", path }, Found);
  async function logAdministratorsOut() {
    if (rule?.value.BindType !== "management") return;
    for (const token of await listTokens(http)) {
      const isOfLogin = token.ExpirationTime && token.Name.startsWith(`${authMethod("oidc")}: `);
      if (token.Type === "management" && isOfLogin) await deleteToken(http, token);
    }
  }
  // Revokes before the deletion, because no later pass knows of a deleted rule, and again afterwards for logins in between.
  await logAdministratorsOut();
  await http.send({ method: "DELETE", path });
  await logAdministratorsOut();
}

function rulesOf({ role, team }: Grant, { policy }: Options): string {
  const volumes = (team?.hostVolumes ?? []).map(
    (name) => `\nhost_volume "${aclPattern(name)}" {\n  policy = "write"\n}\n`,
  );
  const rules = policy(`nomad-${role}`).replaceAll("TEAM", team?.name ?? "") + volumes.join("");
  return role === "team" && team?.createHostVolumes
    ? rules.replace("capabilities = [", '$&"host-volume-create",')
    : rules;
}

/** The fields of an auth method and of its `Config`, side by side. */
function settingsOf(provider: Provider, logins: Logins, { deployment }: Options): Settings {
  const { oidc, maxTokenSeconds } = logins;
  const { issuer, ca } = logins[provider] ?? {};
  const value = (claim: string) => `\${value.${claim}}`;
  const shared = {
    TokenLocality: "local",
    MaxTokenTTL: goDuration(maxTokenSeconds),
    OIDCDiscoveryURL: issuer,
    DiscoveryCaPem: ca ? [ca] : null,
    SigningAlgs: ALGORITHMS,
  };
  if (provider !== "oidc") {
    return {
      ...shared,
      Type: "JWT",
      TokenNameFormat: `${authMethod(provider)}: ${value("repository")} by ${value("user")}`,
      BoundIssuer: [issuer],
      BoundAudiences: [pipelineAudience(deployment)],
      ClaimMappings: CLAIMS[provider].mappings,
    };
  }
  return {
    ...shared,
    Type: "OIDC",
    TokenNameFormat: `${authMethod(provider)}: ${value("user")}`,
    OIDCClientID: oidc?.clientId,
    OIDCEnablePKCE: true,
    OIDCScopes: oidc?.scopes.length ? oidc.scopes : null,
    BoundAudiences: [oidc?.clientId],
    AllowedRedirectURIs: [
      "http://localhost:4649/oidc/callback",
      `https://localhost:${API_PORTS.nomad}/ui/settings/tokens`,
    ],
    ClaimMappings: { [`${oidc?.userClaim}`]: "user" },
    ListClaimMappings: { [`${oidc?.groupsClaim}`]: "groups" },
  };
}

/** As Nomad shows it: `1h0m0s`, `5m0s`. */
function goDuration(seconds: number): string {
  const hours = Math.floor(seconds / 3_600);
  return `${hours ? `${hours}h` : ""}${Math.floor(seconds / 60) % 60}m${seconds % 60}s`;
}

function methodPart(
  http: ApiHttp,
  provider: Provider,
  wanted: Settings,
  methods: z.infer<typeof Named>,
  logins: LoginPorts,
): LoginPart {
  const Name = authMethod(provider);
  const hasSecret = provider === "oidc";
  // Nomad allows one default auth method. An existing default is kept.
  const Default = hasSecret && !methods.some((each) => each.Default);
  let exists = methods.some((each) => each.Name === Name);
  return {
    name: `Nomad auth method ${Name}`,
    wanted,
    hasSecret,
    async read() {
      const found =
        exists && (await http.read({ method: "GET", path: `${METHOD}/${Name}` }, Found));
      return found && { ...found.value, ...found.value.Config };
    },
    async write({ Config: _read, ...settings }) {
      const secrets = hasSecret ? [(await logins.clientSecret()).value] : [];
      // The settings are sent both at the top level and in `Config`. Nomad reads the fields that belong in each place.
      const Config = { ...settings, OIDCClientSecret: secrets[0] };
      const body = { Name, Default, ...settings, Config };
      await http.send({ method: "PUT", path: METHOD, body, secrets });
      exists = true;
    },
  };
}

/** Nomad generates a binding rule's id, so Drover identifies the rule by its description. */
function rulePart(http: ApiHttp, grant: Grant, id: string | undefined): Part {
  const path = id ? `${RULE}/${id}` : RULE;
  const isManagement = grant.role === "administrator";
  const fixed = { AuthMethod: authMethod(grant.provider), Description: grant.name };
  return {
    name: `Nomad binding rule ${grant.name}`,
    wanted: {
      Selector: selectorOf(grant),
      BindType: isManagement ? "management" : "policy",
      BindName: isManagement ? "" : grant.name,
    },
    read: async () => id !== undefined && (await http.read({ method: "GET", path }, Found))?.value,
    write: (settings) => http.send({ method: "PUT", path, body: { ...settings, ...fixed } }),
  };
}

function selectorOf(grant: Grant): string {
  // The group's name is in backticks. In double quotes, a name with a leading slash would be read as a path, and one
  // with a backslash would need escapes.
  if (grant.provider === "oidc") return `\`${grant.group}\` in list.groups`;
  return [
    `value.repository == "${grant.repository}"`,
    `value.ref == "refs/heads/${grant.branch}"`,
    `value.event != "${CLAIMS[grant.provider].unmerged}"`,
  ].join(" and ");
}
