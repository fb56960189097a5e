import * as z from "zod";
import { Groups, ParameterPath, SecretName, seconds, Text, UnitName } from "./fields.ts";
import { RotationWindow } from "./rotation-window.ts";
import { VaultConfig, VaultLogin, VaultRole } from "./servers.ts";

const Principal = z
  .string()
  .regex(
    /^arn:aws[a-z-]*:iam::\d{12}:(role|user)\/[\w+=,.@/-]+$/,
    "must be the ARN of a role or a user, such as arn:aws:iam::123456789012:role/ops",
  );

/** A secret that the stack creates, and who may use it besides Drover. */
const CreatedSecret = z.strictObject({
  readers: z
    .array(Principal)
    .default([])
    .describe("ARNs of roles and users that read it. Drover's own functions need not be named."),
  operators: z
    .array(Principal)
    .min(1, "must name a role or user, or nobody could repair the secret")
    .describe("ARNs of roles and users that may also change it, if their own policies allow that."),
});

const HOUR = 3_600;
const DAY = 24 * HOUR;

/** The name of a rotation. It is part of keys and messages, and of the names of the credentials. */
export const RotationName = z
  .string()
  .regex(/^[a-z][a-z0-9-]{1,40}$/, "must be lower case letters, digits and hyphens, 2 to 41")
  .brand<"RotationName">();
export type RotationName = z.infer<typeof RotationName>;

/** Who starts a rotation: Secrets Manager by its schedule, or Drover, which checks every five minutes. */
export const ROTATION_STARTERS = ["secrets-manager", "schedule"] as const;

/** The fields of every rotation. */
const CommonFields = z.strictObject({
  name: RotationName.describe("Lower case letters, digits and hyphens, 2 to 41."),
  everySeconds: seconds(600)
    .default(30 * DAY)
    .describe("Time from one rotation to the next."),
});

/** Machines whose agents are reloaded by Systems Manager, so that they read the new value. */
const ReloadedAgents = z.strictObject({
  groups: Groups.describe("The Auto Scaling groups of the machines."),
  units: z.array(UnitName).min(1).describe("The systemd units, in this order."),
  action: z
    .enum(["reload", "restart"])
    .default("reload")
    .describe("What happens to the units. Restarts happen one machine after the other."),
});

/** A Nomad variable that jobs read. */
const NomadVariable = z.strictObject({
  path: z
    .string()
    .max(128)
    .regex(
      /^(?!nomad(\/(?!(jobs|job-templates)(\/|$))|$))[A-Za-z0-9_~-]+(\/[A-Za-z0-9_~-]+)*$/,
      "must be a path such as nomad/jobs/web; of those under nomad/, only jobs and job-templates",
    )
    .describe("Such as `nomad/jobs/web`."),
  namespace: Text.default("default").describe("Its namespace."),
});
export type NomadVariable = z.infer<typeof NomadVariable>;

/** The whole ARN of a secret: Secrets Manager adds a hyphen and six characters to the name. */
const ARN_END = /^arn:[^:]+:secretsmanager:[^:]*:[^:]*:secret:(.+)-[A-Za-z0-9]{6}$/;

/** The name of a secret that is given by its name or by its ARN. */
export function secretNameOf(secret: string): string {
  return ARN_END.exec(secret)?.[1] ?? secret;
}

/** The fields of every rotation whose value is published in a secret. */
const Published = CommonFields.extend({
  // Secrets Manager names the secret by its whole ARN when it starts a rotation.
  secret: SecretName.refine((name) => !name.startsWith("arn:") || ARN_END.test(name), {
    error: "must be a name, or the whole ARN, with the hyphen and six characters at its end",
  }).describe("Name or full ARN of the secret that holds the value."),
  make: CreatedSecret.optional().describe(
    "Lets [the stack create the secret](../tasks/rotate.md#secrets-that-the-stack-creates). Without this section it must exist.",
  ),
  startedBy: z
    .enum(ROTATION_STARTERS)
    .default("secrets-manager")
    .describe(
      "Who [starts it](../concepts/how-rotations-work.md#schedules); `schedule` is Drover's own check.",
    ),
  window: RotationWindow.optional().describe(
    "When Secrets Manager may start it. Without this section, at any time.",
  ),
  parameter: ParameterPath.optional().describe(
    "A SecureString parameter that gets [the value](../tasks/rotate.md#plain-text-or-json), too, such as `/nomad/vault-token`.",
  ),
  nomadVariable: NomadVariable.optional().describe(
    "A Nomad variable that gets the fields of the value as its items.",
  ),
  verifySeconds: seconds(1)
    .default(15 * 60)
    .describe("How long consumers have to use the new value, before the old one is restored."),
  graceSeconds: seconds(1)
    .default(HOUR)
    .describe(
      "How long the old value lives after that. It must be longer than any cache of it, and with `verifySeconds` shorter than `everySeconds`.",
    ),
  reload: ReloadedAgents.optional().describe(
    "[Agents that read it on request](../tasks/rotate.md#consumers). Without this section, consumers read it by themselves.",
  ),
});

/** Machines that each get their own value, in a single-use response wrapping. */
export const Wrapped = z.strictObject({
  groups: Groups.describe("The Auto Scaling groups of the machines."),
  path: ParameterPath.describe("The path of their parameters."),
  // Drover can see whether a wrapping was opened only during its TTL, and checks every five minutes.
  ttlSeconds: seconds(600, 86_400)
    .default(900)
    .describe("How long a wrapping can be opened. Then the machine gets another one."),
});
export type Wrapped = z.infer<typeof Wrapped>;

const Lifetime = seconds(60);
const LIFETIME =
  "Its lifetime, longer than `everySeconds`, `verifySeconds` and `graceSeconds` together.";

const VaultFields = Published.extend({
  server: VaultConfig.optional().describe(
    "[Another Vault or OpenBao](../tasks/rotate.md#what-drover-needs-of-the-servers). Without it, that of the section `vault`.",
  ),
});

const VaultToken = VaultFields.extend({
  kind: z.literal("vault-token").describe("A periodic service token of Vault."),
  role: Text.describe("A token role with `orphan` and `token_period`."),
  policies: z
    .array(Text)
    .min(1)
    .optional()
    .describe("The token's policies. Without the list, those of the role."),
  testPath: Text.optional().describe("A path that the new token must be able to read."),
  consumerRenews: z
    .boolean()
    .default(true)
    .describe("Whether the consumer renews its token, which proves that it uses the new one."),
});

const VaultSecretId = VaultFields.extend({
  kind: z.literal("vault-secret-id").describe("A secret id of an AppRole role."),
  mount: Text.default("approle").describe("Where the AppRole auth method is."),
  role: Text.describe("The AppRole role."),
  ttlSeconds: Lifetime.optional().describe(`${LIFETIME} Without it, that of the role.`),
  wrapped: Wrapped.optional().describe(
    "Machines that get it [in wrappings](../tasks/rotate.md#secret-ids-in-wrappings), beside the secret.",
  ),
});

const HOST_NAME = /^(\*\.)?[a-z0-9]([a-z0-9-]*[a-z0-9])?(\.[a-z0-9]([a-z0-9-]*[a-z0-9])?)*$/;
const HostName = z.string().max(253).regex(HOST_NAME, "must be a host name in lower case");

const VaultCertificate = VaultFields.extend({
  kind: z
    .literal("vault-certificate")
    .describe("A [certificate](../tasks/rotate.md#certificates) of a PKI secrets engine of Vault."),
  mount: Text.default("pki").describe("Where the engine is."),
  // Each certificate carries a URI SAN that names its rotation.
  role: Text.describe("Its role, which needs `allowed_uri_sans: drover://*`."),
  commonName: HostName.describe("Such as `client.global.nomad`."),
  altNames: z.array(HostName).default([]).describe("More host names."),
  ipSans: z
    .array(z.union([z.ipv4(), z.ipv6()], { error: "must be an IP address" }))
    .default([])
    .describe("IP addresses."),
  ttlSeconds: Lifetime.optional().describe(`${LIFETIME} Without it, that of the role.`),
});

const VaultCa = VaultFields.extend({
  kind: z
    .literal("vault-ca")
    .describe("[The CA](../tasks/rotate.md#the-ca) of a PKI secrets engine."),
  mount: VaultCertificate.shape.mount,
  commonName: Text.max(64).describe("Its name, such as `Nomad agents`."),
  ttlSeconds: Lifetime.describe("Its lifetime, at least three times `everySeconds`."),
  keyType: z.enum(["ec", "rsa"]).default("ec").describe("The type of its key."),
  keyBits: z.int().min(224).max(8_192).optional().describe("Without it, the engine's default."),
  parent: z
    .strictObject({ mount: Text.describe("Where that engine is, on the same server.") })
    .optional()
    .describe("The engine whose default issuer signs it. Without this section it is a root."),
  role: Text.describe("A role with which a new CA issues a test certificate."),
  testName: HostName.describe("A host name that this role allows."),
});

/** The ACL tokens of a Consul agent (`acl.tokens`). */
const CONSUL_AGENT_TOKENS = [
  "agent",
  "default",
  "replication",
  "config_file_service_registration",
  "dns",
] as const;

/** Running Consul agents that receive the token through their agent API. */
export const ConsulAgents = z.strictObject({
  groups: Groups.describe("The Auto Scaling groups of the machines."),
  kinds: z
    .array(z.enum(CONSUL_AGENT_TOKENS))
    .min(1)
    .describe("What the agents use it for, as in `acl.tokens`."),
  port: z
    .number()
    .int()
    .min(1)
    .max(65_535)
    .optional()
    .describe("The port of their API. Without it, 8501, or 8500 if `consul.address` is http."),
  serverName: Text.optional().describe(
    "The name in their certificates. Without it, `consul.tls.serverName`.",
  ),
});
export type ConsulAgents = z.infer<typeof ConsulAgents>;

/** The port of an agent's API. */
export function agentPort(serverAddress: string, { port }: Pick<ConsulAgents, "port">): number {
  return port ?? (new URL(serverAddress).protocol === "http:" ? 8_500 : 8_501);
}

const ConsulToken = Published.extend({
  kind: z.literal("consul-token").describe("An ACL token of Consul."),
  ttlSeconds: seconds(60, DAY)
    .optional()
    .describe(`${LIFETIME} Without it, the token does not expire.`),
  testPath: z
    .string()
    .startsWith("/v1/")
    .optional()
    .describe("A path of Consul's API that the new token must be able to read."),
  agents: ConsulAgents.optional().describe(
    "[Consul agents](../tasks/rotate.md#consumers) that get the token while they run.",
  ),
  catalogOnly: z
    .boolean()
    .default(false)
    .describe(
      "Whether the token registers no services at agents. Without it, Drover refuses to rotate a token that may write a registered service.",
    ),
});

const NomadToken = Published.extend({
  kind: z.literal("nomad-token").describe("An ACL token of Nomad."),
  ttlSeconds: Lifetime.optional().describe(
    `${LIFETIME} Nomad allows a minute to a day, unless \`max_expiration_ttl\` says otherwise. Without it, the token does not expire.`,
  ),
  testPath: z
    .string()
    .startsWith("/v1/")
    .optional()
    .describe("A path of Nomad's API that the new token must be able to read."),
});

// New agents read the key from the secret.
const ConsulGossipKey = Published.extend({
  kind: z.literal("consul-gossip-key").describe("The key with which Consul encrypts its gossip."),
});
const NomadGossipKey = Published.extend({
  kind: z.literal("nomad-gossip-key").describe("The key with which Nomad encrypts its gossip."),
});

const NomadRootKey = CommonFields.extend({
  kind: z
    .literal("nomad-root-key")
    .describe("A key that Nomad keeps to itself. It only has `name` and `everySeconds`."),
});
const VaultBarrierKey = CommonFields.extend({
  kind: z
    .literal("vault-barrier-key")
    .describe("A key that Vault keeps to itself. It only has `name` and `everySeconds`."),
});

/** Something that is rotated, and how. */
export const Rotation = z.discriminatedUnion(
  "kind",
  [
    VaultToken,
    VaultSecretId,
    VaultCertificate,
    VaultCa,
    ConsulToken,
    NomadToken,
    ConsulGossipKey,
    NomadGossipKey,
    NomadRootKey,
    VaultBarrierKey,
  ],
  { error: "kind must be one of those in docs/tasks/rotate.md, each with its own fields" },
);
export type Rotation = z.infer<typeof Rotation>;
export type RotationKind = Rotation["kind"];
/** A rotation whose value is published in a secret. */
export type PublishedRotation = Extract<Rotation, { secret: string }>;

export function isPublished(rotation: Rotation): rotation is PublishedRotation {
  return "secret" in rotation;
}

/** The response-wrapped deliveries of some rotations. */
export function wrappedOf(rotations: readonly Rotation[]): Wrapped[] {
  return rotations.flatMap((each) => ("wrapped" in each && each.wrapped ? [each.wrapped] : []));
}

/** A token with which rotate-tokens creates credentials. It has more permissions than the tokens of other functions. */
const MintingToken = z.union(
  [
    z.strictObject({
      tokenSecret: SecretName.describe("Name or full ARN of the secret with the token."),
    }),
    z.strictObject({
      tokenFromVault: VaultRole.describe("Short-lived tokens from Vault's secrets engine."),
    }),
  ],
  { error: "name either tokenSecret or tokenFromVault" },
);

/** What Drover rotates, and the credentials that it needs for that. */
export const Rotate = z.strictObject({
  vault: z
    .strictObject({ login: VaultLogin.describe("The same fields as in the section `vault`.") })
    .optional()
    .describe(
      "A login that [may do more](../../infra/policies/vault-rotate.hcl) than that of the section `vault`.",
    ),
  nomad: MintingToken.optional().describe(
    "A management token, from a secret or from Vault. Without it, that of the section `nomad`.",
  ),
  consul: MintingToken.optional().describe(
    "A token that [may do more](../../infra/policies/consul-rotate.hcl) than that of the section `consul`, from a secret or from Vault.",
  ),
  of: z
    .array(Rotation)
    .default([])
    .superRefine((rotations, context) => {
      const owners = new Map<string, string>();
      for (const [index, rotation] of rotations.entries()) {
        const refuse = (field: string, message: string) =>
          context.addIssue({ code: "custom", path: [index, field], message });
        if (isPublished(rotation)) checkPublished(rotation, refuse);
        for (const [field, target] of Object.entries(exclusiveTargetsOf(rotation))) {
          const owner = target && owners.get(`${field} ${target}`);
          if (owner) refuse(field, `${owner} rotates it already`);
          else if (target) owners.set(`${field} ${target}`, rotation.name);
        }
      }
    })
    .describe("The rotations."),
});
export type RotateConfig = z.infer<typeof Rotate>;

function checkPublished(
  rotation: PublishedRotation,
  refuse: (field: string, message: string) => void,
): void {
  const { secret, make, everySeconds, verifySeconds, graceSeconds } = rotation;
  if (make && !/^[A-Za-z0-9/_+=.@-]{1,512}$/.test(secret)) {
    refuse(
      "secret",
      "must be a name of letters, digits and /_+=.@-, and no ARN: with make the stack creates the secret",
    );
  }
  if (verifySeconds + graceSeconds >= everySeconds) {
    refuse(
      "graceSeconds",
      "plus verifySeconds must be shorter than everySeconds: the old value must be revoked before the next rotation",
    );
  }
  const ttlSeconds = "ttlSeconds" in rotation ? rotation.ttlSeconds : undefined;
  if (ttlSeconds !== undefined && ttlSeconds < everySeconds + verifySeconds + graceSeconds) {
    refuse(
      "ttlSeconds",
      "must be longer than everySeconds, verifySeconds and graceSeconds together: otherwise consumers would hold an expired credential",
    );
  }
}

/** The kinds of credential that exist only once in a cluster. */
const SINGLETON_KINDS: readonly RotationKind[] = [
  "consul-gossip-key",
  "nomad-gossip-key",
  "nomad-root-key",
  "vault-barrier-key",
];

/**
 * The resources that a rotation must not share with another rotation, keyed by the field that names each. Rotations have
 * separate records and do not wait for each other, so two rotations of one resource would revoke each other's credentials.
 */
function exclusiveTargetsOf(rotation: Rotation): Readonly<Record<string, string | undefined>> {
  const { name, kind } = rotation;
  const common = { name, kind: SINGLETON_KINDS.includes(kind) ? kind : undefined };
  if (!isPublished(rotation)) return common;
  const { secret, parameter, nomadVariable: variable } = rotation;
  return {
    ...common,
    secret: secretNameOf(secret),
    parameter,
    wrapped: "wrapped" in rotation ? rotation.wrapped?.path : undefined,
    nomadVariable: variable && `${variable.namespace} ${variable.path}`,
  };
}
