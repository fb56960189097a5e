import { Stack, type StackProps } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { groupName } from "../../lambdas/contracts/config/cluster.ts";
import { nodePoolOf } from "../../lambdas/contracts/config/pools.ts";
import { SERVER_HOOK_SECONDS } from "../../lambdas/contracts/time.ts";
import { MachineGroup } from "../constructs/machine-group.ts";
import { clientAgents, type Deployment, SERVERS_TAG, serverAgents } from "../machines/agents.ts";
import { allow } from "../permissions/statements.ts";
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
    const { count, instanceType, volumeGigabytes, imageId } = config.cluster.servers;
    new MachineGroup(this, "Servers", {
      config,
      foundation,
      name: groupName(config.name, "servers"),
      securityGroup: foundation.firewall.servers,
      instanceTypes: [instanceType],
      volumeGigabytes,
      imageId,
      least: count,
      // A successor votes before its predecessor leaves.
      most: count + 1,
      desired: count,
      heartbeatSeconds: SERVER_HOOK_SECONDS,
      agents: serverAgents(config),
      permissions: allow(
        ["kms:Encrypt", "kms:Decrypt", "kms:DescribeKey"],
        [foundation.sealKey.keyArn],
      ),
      tags: { [SERVERS_TAG]: config.name },
    });
  }
}

/** The pools of Nomad clients. */
export class PoolsStack extends Stack {
  constructor(scope: Construct, id: string, { config, foundation, ...props }: MachineStackProps) {
    super(scope, id, props);
    for (const pool of config.cluster.pools) {
      new MachineGroup(this, pool.name, {
        ...pool,
        least: pool.minSize,
        most: pool.maxSize,
        ...props.platform?.attachmentsOf(nodePoolOf(pool)),
        config,
        foundation,
        name: groupName(config.name, pool.name),
        securityGroup: foundation.firewall.clients,
        agents: clientAgents(config, pool),
      });
    }
  }
}
