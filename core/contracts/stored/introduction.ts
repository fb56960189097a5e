import * as z from "zod";
import { type InstanceId, isHybrid, type NodeId } from "../ids.ts";

/**
 * What a new instance finds in Parameter Store: one SecureString, so that it is there whole or not at
 * all. The user data in docs/tasks/join.md reads it.
 */
export const IntroductionParameter = z.object({
  /** The name under which its agents have to join. */
  nodeName: z.string(),
  /** For Nomad's `-client-intro-token`. */
  nomadIntroductionToken: z.string().optional(),
  /** For Consul's `acl.tokens.agent` and `default`. With `cluster`: for `agent`, `dns` and Nomad's `consul.token`. */
  consulToken: z.string().optional(),
  /** Only in a cluster that Drover has created. The machine then asks for a certificate, too. */
  cluster: z
    .object({
      consulGossipKey: z.string(),
      /** Only for servers. */
      server: z
        .object({
          nomadGossipKey: z.string(),
          /** Overrides `bootstrap_expect`: with 1, the replacement of a single server would start a cluster of its own. */
          bootstrapExpect: z.number().int().optional(),
        })
        .optional(),
    })
    .optional(),
  /** For `auth/<mount>/login` of Vault, after `sys/wrapping/unwrap`. */
  vault: z
    .object({
      mount: z.string(),
      roleId: z.string(),
      wrappedSecretId: z.string(),
      /** What `sys/wrapping/lookup` says. For older scripts in images: a newer one has it from the image. */
      creationPath: z.string(),
    })
    .optional(),
});
export type IntroductionParameter = z.infer<typeof IntroductionParameter>;

/** The Consul policy of the machines' tokens in a cluster that Drover has created: infra/policies/consul-machines.hcl. */
export const MACHINES_POLICY = "machines";

/** What the instance itself writes beside it. */
export const IntroductionReport = z.union([
  /** It has logged in to Vault; its token can be revoked by this accessor. */
  z.object({ vaultTokenAccessor: z.string().min(1) }),
  /** It could not unwrap its secret id, or the creation path was another: somebody was there first. */
  z.object({ intercepted: z.string() }),
]);
export type IntroductionReport = z.infer<typeof IntroductionReport>;

/** The names of a node's two parameters. */
export function introductionNames(path: string, id: NodeId) {
  return { introduction: `${path}/${id}/introduction`, report: `${path}/${id}/report` };
}

/**
 * The tag on both, with the instance's ARN. Parameter names can't hold an ARN, so this is what the
 * policy of the instances' role compares with the caller's own (`ec2:SourceInstanceARN`).
 */
export const INSTANCE_TAG_KEY = "drover:instance";

/** What an instance's report holds until the instance has written it. */
export const NO_REPORT_YET = JSON.stringify({ pending: true });

/** The ARN of an EC2 instance or a machine outside AWS, as its role's credentials carry it. */
export function instanceArn(
  { region, account }: { readonly region: string; readonly account: string },
  id: InstanceId,
): string {
  const [service, type] = isHybrid(id) ? ["ssm", "managed-instance"] : ["ec2", "instance"];
  return `arn:${partitionOf(region)}:${service}:${region}:${account}:${type}/${id}`;
}

export function partitionOf(region: string): string {
  if (region.startsWith("cn-")) return "aws-cn";
  return region.startsWith("us-gov-") ? "aws-us-gov" : "aws";
}
