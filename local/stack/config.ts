import * as z from "zod";
import { CapacityPolicy } from "../../core/contracts/config/capacity.ts";
import { DisruptionPolicy } from "../../core/contracts/config/disruption.ts";
import { Group, PatchingPolicy } from "../../core/contracts/config/groups.ts";
import {
  BudgetPolicy,
  type Config,
  ConfigError,
  type ConfigInput,
  DrainPolicy,
  EventsPolicy,
  HealPolicy,
  JoinPolicy,
  parseConfig,
} from "../../core/contracts/config/index.ts";
import { checkYaml } from "../../core/contracts/config/locate.ts";
import { Site, siteGroup } from "../../core/contracts/config/platform-parts.ts";
import { Rotate, type Rotation } from "../../core/contracts/config/rotation.ts";
import { Triggers } from "../../core/contracts/config/runbooks.ts";
import { respell } from "../../core/contracts/config/spellings.ts";
import { GroupName, InstanceId } from "../../core/contracts/ids.ts";
import { LOCAL_STACK } from "../../core/contracts/local-stack.ts";
import { describeIssues } from "../../core/contracts/util/issues.ts";
import { readTextFile } from "../../core/contracts/util/text-file.ts";
import type { Failure } from "../machines/world.ts";
import { SLACK_CHANNEL } from "../slack.ts";
import { ROTATED_APP_ROLE, ROTATED_TOKEN_ROLE } from "../vault/set-up.ts";

/** What can go wrong on machines without being told more. */
export const MACHINE_FAILURES = [
  "never-boots",
  "no-nomad",
  "wrong-pool",
  "wrong-version",
  "no-consul",
  "consul-critical",
  "introduction-intercepted",
] as const satisfies Failure["kind"][];

const LocalGroup = z
  .strictObject({
    name: GroupName,
    /** Which instances the group has: the ids that the Nomad clients believe to run on. */
    instances: z.array(InstanceId),
    /** The availability zones over which they are spread. @default one */
    zones: z.array(z.string()).min(1).optional(),
    /** They are Spot instances, and those launched later, too. */
    spot: z.boolean().default(false),
    /** Of the group's launch hook and of its terminate hook, in seconds. */
    heartbeatTimeoutSeconds: z.int().min(30).max(7_200).default(300),
    drain: DrainPolicy.prefault({}),
    join: JoinPolicy.prefault({}),
    events: EventsPolicy.prefault({}),
    budget: BudgetPolicy.prefault({}),
    disruption: DisruptionPolicy.prefault({}),
    heal: HealPolicy.prefault({}),
    capacity: CapacityPolicy.optional(),
    patching: PatchingPolicy.optional(),
    /** What runs on the instances that are launched later. */
    machines: z
      .strictObject({
        /** From EC2's `running` until the first program runs. */
        bootSeconds: z.int().min(0).max(3_600).default(5),
        /** @default they come up */
        failure: z.enum(MACHINE_FAILURES).optional(),
      })
      .prefault({}),
  })
  .refine(({ instances, capacity }) => instances.length > 0 || capacity, {
    path: ["instances"],
    error: "must name an instance, unless the group has capacity",
  });

/** What is rotated on the local stack: its secrets get a first value, and Vault the roles for them. */
export const LocalRotate = z.strictObject({
  /** From one look at all rotations to the next. @default as deployed */
  lookSeconds: z.int().min(1).default(300),
  of: Rotate.shape.of.superRefine((rotations, context) => {
    for (const [index, rotation] of rotations.entries()) {
      const wrong = wrongIn(rotation);
      if (wrong) context.addIssue({ code: "custom", path: [index, wrong.field], ...wrong });
    }
  }),
});

/** A site outside AWS, whose machines are in service from the start. */
const LocalSite = Site.pick({ name: true, nodePool: true, returnAfterSeconds: true }).extend({
  machines: z.int().min(1).max(50).default(2),
});
type LocalSite = z.infer<typeof LocalSite>;

/** The addresses of a site's machines begin so. */
export const SITE_PREFIX = "198.51.100.";

export function groupOfSite({ machines: _, ...site }: LocalSite): Group {
  return Group.parse(siteGroup("local", Site.parse({ ...site, cidr: `${SITE_PREFIX}0/24` })));
}

/** What the local stack's Auto Scaling is made of. */
export const LocalConfig = z.strictObject({
  groups: z.array(LocalGroup).min(1),
  site: LocalSite.optional(),
  /** What is rotated, and how. @default nothing */
  rotate: LocalRotate.optional(),
  /** Which events start a runbook. @default none */
  runbooks: z.strictObject({ on: Triggers }).prefault({}),
});
export type LocalConfig = z.infer<typeof LocalConfig>;
export type LocalConfigInput = z.input<typeof LocalConfig>;

/** Three instances in a group, for a stack that nobody configured. The first is that of the sample events. */
export const DEFAULT_LOCAL_CONFIG: LocalConfig = LocalConfig.parse({
  groups: [
    {
      name: "nomad-clients",
      instances: ["i-0123456789abcdef0", "i-0123456789abcdef1", "i-0123456789abcdef2"],
      zones: ["eu-central-1a", "eu-central-1b", "eu-central-1c"],
    },
  ],
});

/** The same with a site, which needs the models: real servers would have to reach its machines. */
export const SAMPLE_CONFIG: LocalConfig = {
  ...DEFAULT_LOCAL_CONFIG,
  // `drover local` waits for the first joins.
  groups: DEFAULT_LOCAL_CONFIG.groups.map((each) => ({
    ...each,
    join: { ...each.join, pollSeconds: 1 },
  })),
  site: LocalSite.parse({ name: "berlin" }),
};

/** @throws {ConfigError} naming the file and the fields that are wrong. */
export function readLocalConfig(path: string): LocalConfig {
  return checkYaml(readTextFile(path), path, (written) => {
    const result = LocalConfig.safeParse(respell(written, LocalConfig));
    if (result.success) return result.data;
    throw new ConfigError(`${path} can't be used:\n  ${describeIssues(result.error, "\n  ")}`);
  });
}

/** What the local stack has something to rotate of. */
const KINDS: readonly Rotation["kind"][] = [
  "vault-token",
  "vault-secret-id",
  "vault-barrier-key",
  "consul-token",
  "nomad-token",
  "nomad-root-key",
];
export type LocalRotate = z.infer<typeof LocalRotate>;

function wrongIn(rotation: Rotation): { field: string; message: string } | undefined {
  const { kind } = rotation;
  if (kind === "vault-token" && rotation.role !== ROTATED_TOKEN_ROLE) {
    return { field: "role", message: `the local stack's token role is ${ROTATED_TOKEN_ROLE}` };
  }
  if (kind !== "vault-secret-id") {
    const message = `of this kind there is nothing on the local stack, but of ${KINDS.join(", ")}`;
    return KINDS.includes(kind) ? undefined : { field: "kind", message };
  }
  if (rotation.role === ROTATED_APP_ROLE && rotation.mount === "approle") return undefined;
  const message = `the local stack's AppRole role is ${ROTATED_APP_ROLE}, at approle`;
  return { field: "role", message };
}

/** The sections of the configuration that lead to the servers. */
export type ServerSections = Pick<
  ConfigInput,
  "nomad" | "consul" | "vault" | "introduction" | "rotate"
>;

/** The secret with the token for the model of Slack. */
export const SLACK_SECRET = "local/slack-token";

/** The account of the sample events in `examples/`. */
export const LOCAL_ACCOUNT = "123456789012";

/** The configuration of the functions. */
export function functionConfig(
  { groups, site, runbooks }: LocalConfig,
  servers: ServerSections,
): Config {
  const config = {
    name: LOCAL_STACK.deployment,
    account: LOCAL_ACCOUNT,
    region: "eu-central-1",
    vpc: {
      id: "vpc-00000000",
      availabilityZones: ["eu-central-1a"],
      privateSubnetIds: ["subnet-00000000"],
      cidr: "10.0.0.0/16",
    },
    ...servers,
    groups: [
      ...groups.map(
        ({ instances, zones, spot, heartbeatTimeoutSeconds, machines, ...group }) => group,
      ),
      ...(site ? [groupOfSite(site)] : []),
    ],
    runbooks: { principals: [`arn:aws:iam::${LOCAL_ACCOUNT}:root`], ...runbooks },
    // The provider and the address of the sample event.
    externalNodes: { networks: { "datacenter-frankfurt": ["192.0.2.0/24"] } },
    alarms: { off: true, because: "the local stack has nobody to wake" },
    notifications: {
      about: "everything",
      slack: { tokenSecret: SLACK_SECRET, channel: SLACK_CHANNEL },
    },
  } satisfies ConfigInput;
  return parseConfig(config, "the local stack's configuration");
}
