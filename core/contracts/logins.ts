import { hash } from "node:crypto";
import type { Logins, Pipeline, Provider, Team } from "./config/logins.ts";

/*
 * Each grant has a policy of its own, named after all that decides who gets it. So a grant that is removed or changed
 * takes its policy with it, and tokens that were issued under it lose exactly that.
 */

/** What the people of one group get. */
export type GroupGrant = {
  readonly name: string;
  readonly provider: "oidc";
  readonly group: string;
} & (
  | { readonly role: "administrator" | "reader"; readonly team?: undefined }
  | { readonly role: "team"; readonly team: Team }
);

/** What one pipeline gets. */
export interface PipelineGrant extends Pipeline {
  readonly name: string;
  readonly role: "pipeline";
  readonly team: Team;
}

/** A name that only Drover gives, such as `drover-login-shop-0a1b2c3d4e5f`. It must not change between releases. */
export function loginName(title: string, ...identity: readonly string[]): string {
  return `drover-login-${title}-${hash("sha256", JSON.stringify(identity)).slice(0, 12)}`;
}

/** Whether Drover has made something of this name, and so may remove it. */
export function isLoginName(name: string): boolean {
  return /^drover-login-[a-z0-9-]+-[0-9a-f]{12}$/.test(name);
}

/** What the configuration grants to people. */
export function groupGrants(logins: Logins | undefined): readonly GroupGrant[] {
  if (!logins?.oidc) return [];
  const { issuer, clientId, groupsClaim } = logins.oidc;
  const grants = [
    ...logins.administrators.map((group) => ({ role: "administrator" as const, group })),
    ...logins.readers.map((group) => ({ role: "reader" as const, group })),
    ...logins.teams.flatMap((team) =>
      team.groups.map((group) => ({ role: "team" as const, team, group })),
    ),
  ];
  return distinct(
    grants.map((grant) => {
      const title = grant.role === "team" ? grant.team.name : grant.role;
      const name = loginName(title, grant.role, issuer, clientId, groupsClaim, grant.group);
      return { ...grant, name, provider: "oidc" };
    }),
  );
}

/** What it grants to pipelines. */
export function pipelineGrants(logins: Logins | undefined): readonly PipelineGrant[] {
  return distinct(
    logins?.teams.flatMap((team) =>
      team.pipelines.map(({ provider, repository, branch }) => {
        const name = loginName(team.name, team.name, logins[provider].issuer, repository, branch);
        return { name, role: "pipeline", team, provider, repository, branch };
      }),
    ) ?? [],
  );
}

function distinct<Grant extends { readonly name: string }>(grants: readonly Grant[]): Grant[] {
  return [...new Map(grants.map((grant) => [grant.name, grant])).values()];
}

/** Tells whether a cluster has the logins of a configuration. */
export function loginsVersion(logins: Logins | undefined): string {
  return hash("sha256", JSON.stringify(logins ?? null)).slice(0, 12);
}

/** Nomad's auth method for a provider. */
export function authMethod(provider: Provider): string {
  return `drover-${provider}`;
}

/** The audience that a pipeline's JWT needs, so that one for another cluster or service is refused. */
export function pipelineAudience(deployment: string): string {
  return `drover:${deployment}`;
}

/** The IAM role of a pipeline. A changed rule gets a new one, which ends the sessions of the old one. */
export function pipelineRole(deployment: string, { name }: PipelineGrant): string {
  return `${deployment}-pipeline-${name.slice(-12)}`;
}

/** The APIs that people log in to. Consul's OIDC login needs a licence. */
export const SESSION_PRODUCTS = ["nomad", "vault"] as const;
export type SessionProduct = (typeof SESSION_PRODUCTS)[number];

/** The document of Session Manager that leads to one API of a server, and nowhere else. */
export function sessionDocument(deployment: string, product: SessionProduct): string {
  return `Drover-Connect-${product}-${deployment}`;
}

/** The IAM policy with which people may run `drover connect`. */
export function connectPolicy(deployment: string): string {
  return `${deployment}-connect`;
}
