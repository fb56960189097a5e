import { CfnOutput, Stack } from "aws-cdk-lib";
import { type ISecurityGroup, type IVpc, SecurityGroup } from "aws-cdk-lib/aws-ec2";
import { type IManagedPolicy, ManagedPolicy } from "aws-cdk-lib/aws-iam";
import { StringParameter } from "aws-cdk-lib/aws-ssm";
import { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import {
  jobsPath,
  nodePoolsOf,
  nomadServiceNamespacesOf,
} from "../../core/contracts/config/platform.ts";
import type { AlarmChoice } from "../constructs/alarms.ts";
import { acknowledgeWildcards } from "../constructs/function-role.ts";
import { existingVpc } from "../constructs/network.ts";
import type { Permissions } from "../permissions/statements.ts";
import type { FoundationStack } from "../stacks/foundation-stack.ts";

export interface PlatformProps {
  readonly config: Config;
  readonly alarms: AlarmChoice;
  /** The role of the function submit-jobs. */
  readonly submitterArn: string;
  /** Of a new cluster. */
  readonly foundation?: FoundationStack | undefined;
}

/** What the platform needs of a node pool's Auto Scaling group. */
export interface PoolAttachments {
  /** For the role of its instances. */
  readonly policy?: IManagedPolicy | undefined;
  readonly targetGroupArn?: string | undefined;
}

/**
 * What the parts of the platform build on: the cluster's network, its jobs and its pools. It is the same for a new and an
 * existing cluster. The pools of a new one take their attachments from here; for an existing one they are outputs.
 */
export class Platform extends Construct {
  readonly config: Config;
  readonly alarms: AlarmChoice;
  readonly vpc: IVpc;
  /** The security groups of the Nomad clients. Rules that are added to them belong to this stack. */
  readonly clients: readonly ISecurityGroup[];
  /** The same for the servers. */
  readonly servers: readonly ISecurityGroup[];
  readonly #policies = new Map<string, ManagedPolicy>();
  readonly #targetGroups = new Map<string, string>();

  constructor(scope: Construct, id: string, { config, alarms, foundation }: PlatformProps) {
    super(scope, id);
    this.config = config;
    this.alarms = alarms;
    this.vpc = foundation?.vpc ?? existingVpc(this, config);
    const groups = (role: "clients" | "servers", existing: readonly string[] = []) =>
      foundation
        ? [SecurityGroup.fromSecurityGroupId(this, role, foundation.firewall[role].securityGroupId)]
        : existing.map((each) => SecurityGroup.fromSecurityGroupId(this, `${role}-${each}`, each));
    this.clients = groups("clients", config.platform?.clientSecurityGroupIds);
    this.servers = groups("servers", config.vpc?.serverSecurityGroupIds);
  }

  /**
   * Has Drover run `jobs/<name>.nomad.hcl` and keep it up to date.
   * @param variables the values of the file's `variable` blocks: at most 4 KB of JSON, and no secrets. They may
   * contain references to resources.
   * @returns the parameter that holds them. The job is submitted once it exists, so let it depend on what the job needs.
   */
  runJob(name: string, variables: Readonly<Record<string, unknown>>): StringParameter {
    return new StringParameter(this, `Job-${name}`, {
      parameterName: `${jobsPath(this.config.name)}/${name}`,
      description: `The variables of jobs/${name}.nomad.hcl`,
      stringValue: Stack.of(this).toJsonString(variables),
    });
  }

  /**
   * Adds permissions to the instance role of some node pools. Only tasks on the host's network can use that role.
   * @param pools @default all
   */
  grantToNodes({ statements, wildcards }: Permissions, pools = nodePoolsOf(this.config)): void {
    for (const pool of pools) {
      const policy = this.#policies.get(pool) ?? this.#createPolicy(pool);
      policy.addStatements(...statements);
      acknowledgeWildcards(policy, wildcards);
    }
  }

  get nomadServiceNamespaces(): readonly string[] {
    return nomadServiceNamespacesOf(this.config);
  }

  /** Has the instances of a node pool registered with a target group. */
  registerNodes(pool: string, targetGroupArn: string): void {
    this.#targetGroups.set(pool, targetGroupArn);
    const description = `Belongs to the Auto Scaling groups of node pool ${pool}`;
    this.output(`TargetGroupArn-${pool}`, targetGroupArn, description);
  }

  /** What the parts have asked of a node pool. */
  attachmentsOf(pool: string): PoolAttachments {
    return { policy: this.#policies.get(pool), targetGroupArn: this.#targetGroups.get(pool) };
  }

  /** Adds an output to the stack. */
  output(name: string, value: string, description: string): void {
    new CfnOutput(Stack.of(this), name, { value, description });
  }

  #createPolicy(pool: string): ManagedPolicy {
    const description = `Belongs to the instance role of node pool ${pool}`;
    const policy = new ManagedPolicy(this, `Nodes-${pool}`, { description });
    this.#policies.set(pool, policy);
    this.output(`NodePolicyArn-${pool}`, policy.managedPolicyArn, description);
    return policy;
  }
}
