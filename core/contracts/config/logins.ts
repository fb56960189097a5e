import * as z from "zod";
import { SecretName, seconds, Text } from "./fields.ts";
import { alsoGrants, HostVolumeName } from "./host-volumes.ts";

/** Nomad's selectors quote the name in backticks. A `*` is rejected because its author would expect a pattern match. */
const GroupName = z
  .string()
  .max(200)
  .regex(/^[^`*\p{C}]+$/u, "must be the name of one group, without ` and *");
const Groups = z.array(GroupName).default([]);

const Issuer = z
  .string()
  .regex(/^https:\/\/[\w.-]+(:\d+)?(\/[\w./~-]*)?$/, "must be an https URL without a query")
  .refine((url) => URL.canParse(url), "must be a URL")
  .refine((url) => !url.includes("/.well-known/"), "must end before /.well-known");

const Ca = z
  .string()
  .startsWith("-----BEGIN CERTIFICATE-----", "must be a certificate in PEM")
  .optional()
  .describe("The issuer's CA in PEM, unless it is a public one.");

const Claim = Text;

const Oidc = z.strictObject({
  issuer: Issuer.describe("The provider's issuer URL, exactly as its tokens have it."),
  clientId: Text.describe("The id of the application that you have registered there."),
  clientSecretName: SecretName.describe(
    "Name or full ARN of the secret with its client secret, as text.",
  ),
  scopes: z
    .array(Text)
    .default(["email", "groups"])
    .describe(
      "Scopes to request besides `openid`. They must provide `userClaim` and `groupsClaim`.",
    ),
  userClaim: Claim.default("email").describe(
    "The claim that names a person. It has to be unique, and people must not be able to choose it.",
  ),
  groupsClaim: Claim.default("groups").describe("The claim that lists their groups."),
  ca: Ca,
});
export type Oidc = z.infer<typeof Oidc>;

const ciProvider = (issuer: string) =>
  z
    .strictObject({
      issuer: Issuer.default(issuer).describe("Another issuer, if you host it yourself."),
      ca: Ca,
      createIamProvider: z
        .boolean()
        .default(true)
        .describe("`false` if the account's IAM knows the issuer already."),
    })
    .prefault({});

/** The issuer of GitHub Actions on github.com. */
export const GITHUB_ISSUER = "https://token.actions.githubusercontent.com";

const REPOSITORY =
  "must name one repository, such as acme/shop: everybody's repositories have the same issuer";

const Pipeline = z.strictObject({
  provider: z.enum(["github", "gitlab"]).describe("Where it runs."),
  repository: z
    .string(REPOSITORY)
    .max(200)
    .regex(/^[\w.-]+(\/[\w.-]+)+$/, REPOSITORY)
    .describe("Its repository, such as `acme/shop`. Upper and lower case matter."),
  branch: z
    .string()
    .max(200)
    .regex(/^(?!refs\/)[\w.+@-][\w./+@-]*$/, "must be the name of one branch, such as main")
    .describe("The branch that may deploy. Protect it."),
});
export type Pipeline = z.infer<typeof Pipeline>;

export const Team = z.strictObject({
  name: z
    .string()
    .regex(/^[a-z][a-z0-9-]{0,30}$/, "must be lower case letters, digits and hyphens, at most 31")
    .refine((name) => name !== "platform", "is the namespace of Drover's own jobs: choose another")
    .describe("The name of its namespace in Nomad, and of its path below `secret/` in Vault."),
  groups: Groups.describe("OIDC groups whose members belong to this team."),
  pipelines: z.array(Pipeline).default([]).describe("The pipelines that deploy its jobs."),
  images: z
    .array(z.string())
    .default([])
    .describe("Those of `platform.images.repositories` that its pipelines may push to."),
  hostVolumes: z
    .array(
      HostVolumeName.regex(/^[^*]+$/, "must be the name of one volume").refine(
        (name) => !alsoGrants(name, "docker-socket"),
        "would grant docker-socket, and so root on every node",
      ),
    )
    .default([])
    .describe(
      "The [host volumes](../tasks/bring-your-jobs.md#host-volumes) that its jobs may mount.",
    ),
  createHostVolumes: z
    .boolean()
    .optional()
    .describe(
      "Whether its members may create dynamic host volumes, with which they [can displace a kept volume](security.md#kept-volumes).",
    ),
});
export type Team = z.infer<typeof Team>;

/** Who may log in to Nomad and Vault, and what they may do there. */
export const Logins = z
  .strictObject({
    oidc: Oidc.optional().describe("The OIDC provider at which people log in."),
    administrators: Groups.describe("OIDC groups whose members have full access."),
    readers: Groups.describe("OIDC groups whose members may see all jobs, and change nothing."),
    teams: z
      .array(Team)
      .refine((teams) => new Set(teams.map(({ name }) => name)).size === teams.length, {
        error: "two teams have the same name",
      })
      .default([])
      .describe("Each gets a namespace in Nomad and a path in Vault."),
    maxTokenSeconds: seconds(300, 86_400)
      .default(3_600)
      .describe(
        "How long a login lasts. A pipeline's token must stay valid until its job deployment ends.",
      ),
    github: ciProvider(GITHUB_ISSUER).describe("GitHub Actions, if a pipeline runs there."),
    gitlab: ciProvider("https://gitlab.com").describe("GitLab, if a pipeline runs there."),
  })
  .superRefine(({ oidc, administrators, readers, teams }, context) => {
    const groups = new Set([administrators, readers, ...teams.map((team) => team.groups)].flat());
    for (const same of Map.groupBy(groups, (group) => group.toLowerCase()).values()) {
      const message = `has the groups ${same.join(" and ")}, which differ only in case, so Vault treats them as one`;
      if (same.length > 1) context.addIssue({ code: "custom", message });
    }
    if (Boolean(oidc) === groups.size > 0) return;
    const message = oidc
      ? "lets nobody in: name a group in administrators, readers or a team"
      : "is missing: groups need a provider";
    context.addIssue({ code: "custom", path: ["oidc"], message });
  });
export type Logins = z.infer<typeof Logins>;

/** The identity provider of users or pipelines. */
export type Provider = "oidc" | Pipeline["provider"];

/** The identity providers that the configuration uses. */
export function providersOf(
  logins: Logins | undefined,
): { readonly provider: Provider; readonly issuer: string; readonly ca?: string | undefined }[] {
  if (!logins) return [];
  const used = new Set(logins.teams.flatMap((team) => team.pipelines.map((each) => each.provider)));
  return [
    ...[...used].map((provider) => ({ provider, ...logins[provider] })),
    ...(logins.oidc ? [{ provider: "oidc" as const, ...logins.oidc }] : []),
  ];
}
