import { CfnOutput, Stack, type StackProps } from "aws-cdk-lib";
import { type IRole, ManagedPolicy, Role } from "aws-cdk-lib/aws-iam";
import type { Construct } from "constructs";
import { groupName } from "../../core/contracts/config/cluster.ts";
import { nodePoolOf } from "../../core/contracts/config/pools.ts";
import { keptVolumesOf, SIZE_WITH_STANDBY } from "../../core/contracts/config/volumes.ts";
import { SERVERS_TAG } from "../../core/contracts/names.ts";
import { KeptVolume } from "../constructs/kept-volume.ts";
import { MachineGroup } from "../constructs/machine-group.ts";
import { clientAgents, type Deployment, serverAgents } from "../machines/agents.ts";
import { RELEASES_OUTPUT, withSoftware } from "../machines/software.ts";
import { passRolePolicies } from "../permissions/patching.ts";
import { allow, combine } from "../permissions/statements.ts";
import type { Platform } from "../platform/platform.ts";
import type { FoundationStack } from "./foundation-stack.ts";

interface MachineStackProps extends StackProps {
  readonly config: Deployment;
  readonly foundation: FoundationStack;
  readonly platform?: Platform | undefined;
}

/** The machines that run Nomad's, Consul's and Vault's servers. */
export class ServersStack extends Stack {
  constructor(scope: Construct, id: string, { config, foundation, ...props }: MachineStackProps) {
    super(scope, id, props);
    const { count, instanceType, ...machines } = config.cluster.servers;
    const name = groupName(config.name, "servers");
    const { role } = new MachineGroup(this, "Servers", {
      ...machines,
      config,
      foundation,
      name,
      securityGroup: foundation.firewall.servers,
      instanceTypes: [instanceType],
      least: count,
      // A successor votes before its predecessor leaves.
      most: count + 1,
      desired: count,
      agents: serverAgents(config),
      permissions: allow(
        ["kms:Encrypt", "kms:Decrypt", "kms:DescribeKey"],
        [foundation.sealKey.keyArn],
      ),
      tags: { [SERVERS_TAG]: config.name },
    });
    allowPatching(this, config, new Map([[name, role]]));
  }
}

/** The pools of Nomad clients. */
export class PoolsStack extends Stack {
  constructor(scope: Construct, id: string, { config, foundation, ...props }: MachineStackProps) {
    super(scope, id, props);
    const roles = new Map<string, IRole>();
    for (const pool of config.cluster.pools) {
      const name = groupName(config.name, pool.name);
      const kept = keptVolumesOf(pool).map(
        (volume) => new KeptVolume(this, { config, pool, volume }),
      );
      const { role } = new MachineGroup(this, pool.name, {
        ...pool,
        keptVolumeIds: kept.map(({ volumeId }) => volumeId),
        permissions: combine(...kept.map(({ permissions }) => permissions)),
        least: pool.minSize,
        most: kept.length > 0 ? SIZE_WITH_STANDBY : pool.maxSize,
        ...props.platform?.attachmentsOf(nodePoolOf(pool)),
        config,
        foundation,
        name,
        securityGroup: foundation.firewall.clients,
        agents: clientAgents(config, pool),
      });
      roles.set(name, role);
    }
    allowPatching(this, config, roles);
    new CfnOutput(this, RELEASES_OUTPUT, {
      value: JSON.stringify(withSoftware(config).cluster?.software),
      description: "The versions and checksums that the pools install",
    });
  }
}

/**
 * Whoever gives a group another version of its launch template has to be allowed to pass its machines' role.
 * @param roles by the names of the stack's groups.
 */
function allowPatching(stack: Stack, config: Deployment, roles: ReadonlyMap<string, IRole>): void {
  const parts = passRolePolicies(config)
    .map((names) => names.flatMap((name) => roles.get(name)?.roleArn ?? []))
    .filter((arns) => arns.length > 0);
  const conditions = { StringEquals: { "iam:PassedToService": "ec2.amazonaws.com" } };
  const patcher = Role.fromRoleName(stack, "Patcher", `${config.name}-run-runbook`);
  const [first, ...more] = parts.map(
    (arns, index) =>
      new ManagedPolicy(stack, `Patching${index > 0 ? index + 1 : ""}`, {
        roles: [patcher],
        statements: [...allow(["iam:PassRole"], arns, { conditions }).statements],
      }),
  );
  // A role that moves to a later policy has to be there before the first one loses it.
  first?.node.addDependency(...more);
}
