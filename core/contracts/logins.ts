import { hash } from "node:crypto";
import type { Logins, Pipeline, Provider, Team } from "./config/logins.ts";

/*
 * Each grant has its own policy, named after everything that decides who gets the grant. Removing or changing a grant
 * therefore removes its policy, and the tokens issued under that grant lose exactly its permissions.
 */

/** The grant for the members of one identity provider group. */
export type GroupGrant = {
  readonly name: string;
  readonly provider: "oidc";
  readonly group: string;
} & (
  | { readonly role: "administrator" | "reader"; readonly team?: undefined }
  | { readonly role: "team"; readonly team: Team }
);

/** The grant for one pipeline. */
export interface PipelineGrant extends Pipeline {
  readonly name: string;
  readonly role: "pipeline";
  readonly team: Team;
}

/**
 * The name of a login's policy, role or group, such as `drover-login-shop-0a1b2c3d4e5f`. The same inputs must give the
 * same name in every release.
 */
export function loginName(title: string, ...identity: readonly string[]): string {
  return `drover-login-${title}-${hash("sha256", JSON.stringify(identity)).slice(0, 12)}`;
}

/** Whether a name has the pattern of `loginName`, which means that Drover created the object and may remove it. */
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

/** What the configuration grants to pipelines. */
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

/** A digest of the `logins` section, which shows whether a cluster's logins match the configuration. */
export function loginsVersion(logins: Logins | undefined): string {
  return hash("sha256", JSON.stringify(logins ?? null)).slice(0, 12);
}

/** Nomad's auth method for a provider. */
export function authMethod(provider: Provider): string {
  return `drover-${provider}`;
}

/** The audience that a pipeline's JWT must have, so that a JWT for another cluster or service is rejected. */
export function pipelineAudience(deployment: string): string {
  return `drover:${deployment}`;
}

/** The IAM role of a pipeline. A changed grant gets a new role, which ends the sessions of the old role. */
export function pipelineRole(deployment: string, { name }: PipelineGrant): string {
  return `${deployment}-pipeline-${name.slice(-12)}`;
}

/** The APIs that people log in to. Consul's OIDC login needs a licence. */
export const SESSION_PRODUCTS = ["nomad", "vault"] as const;
export type SessionProduct = (typeof SESSION_PRODUCTS)[number];

/** The Session Manager document that forwards to one product's API on a server, and nowhere else. */
export function sessionDocument(deployment: string, product: SessionProduct): string {
  return `Drover-Connect-${product}-${deployment}`;
}

/** The IAM policy with which people may run `drover connect`. */
export function connectPolicy(deployment: string): string {
  return `${deployment}-connect`;
}
