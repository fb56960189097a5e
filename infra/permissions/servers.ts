import { Stack } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { serversGroup } from "../../core/contracts/config/cluster.ts";
import { retireDocument } from "../../core/contracts/names.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { saveDisks } from "./final-snapshots.ts";
import { listSnapshots } from "./snapshots.ts";
import type { Deployment, Permissions } from "./statements.ts";
import * as may from "./statements.ts";

/** What join-server may do. */
export function joinServerPermissions(scope: Construct, deployment: Deployment): Permissions {
  const { config } = deployment;
  const { consulGossipKey, nomadGossipKey, serverTokenSeed } = clusterSecrets(config.name);
  return may.combine(
    shared(scope, deployment),
    may.readConsoles(scope, { groups: [{ name: serversGroup(config) }] }),
    config.cluster?.servers.setup ? may.describe("ec2:DescribeLaunchTemplates") : may.NOTHING,
    may.writeIntroductions(scope, config),
    may.readAll(scope, [consulGossipKey, nomadGossipKey, serverTokenSeed]),
  );
}

/** What drain-server may do. Only in a cluster of one server can it end an instance without Auto Scaling. */
export function drainServerPermissions(scope: Construct, deployment: Deployment): Permissions {
  const { config } = deployment;
  return may.combine(
    shared(
      scope,
      deployment,
      "autoscaling:SetInstanceHealth",
      "autoscaling:SetInstanceProtection",
      "autoscaling:TerminateInstanceInAutoScalingGroup",
    ),
    may.describe("ec2:DescribeInstanceStatus"),
    may.removeIntroductions(scope, config),
    config.cluster?.servers.count === 1 ? replaceFailedHost(scope, deployment) : may.NOTHING,
  );
}

function replaceFailedHost(scope: Construct, { config }: Deployment): Permissions {
  const name = serversGroup(config);
  return may.combine(
    listSnapshots(scope, config),
    saveDisks(scope, config, [name]),
    may.onInstances(scope, { groups: [{ name }] }, "ec2:TerminateInstances"),
  );
}

function shared(scope: Construct, deployment: Deployment, ...onGroup: string[]): Permissions {
  const { config, table, bus, foundation } = deployment;
  if (!foundation) throw new Error("the functions for servers need the section cluster");
  const name = serversGroup(config);
  return may.combine(
    may.describe(
      "autoscaling:DescribeAutoScalingGroups",
      "autoscaling:DescribeAutoScalingInstances",
      "autoscaling:DescribeLifecycleHooks",
      "ec2:DescribeInstances",
    ),
    may.onGroups(
      scope,
      { groups: [{ name }] },
      "autoscaling:CompleteLifecycleAction",
      "autoscaling:RecordLifecycleActionHeartbeat",
      ...onGroup,
    ),
    may.sendToGroups(scope, retireDocument(config.name), [name]),
    may.allow(
      ["ListInstances", "RegisterInstance", "DeregisterInstance"].map(
        (action) => `servicediscovery:${action}`,
      ),
      [foundation.serversName.serviceArn],
    ),
    // AWS's own policy for registering instances has these, too. Drover never calls Route 53 itself.
    may.allow(
      ["route53:ChangeResourceRecordSets", "route53:GetHostedZone"],
      [
        `arn:${Stack.of(scope).partition}:route53:::hostedzone/${foundation.zone.namespaceHostedZoneId}`,
      ],
    ),
    may.allow(
      [
        ...["Create", "Delete", "Get", "Update"].map((verb) => `route53:${verb}HealthCheck`),
        "route53:ListHostedZonesByName",
      ],
      ["*"],
      {
        conditions: { Bool: { "aws:ViaAWSService": "true" } },
        because:
          "Cloud Map's guide asks for them. The condition keeps the function itself from using them.",
      },
    ),
    may.useTable(table),
    may.tellOutcomes(bus),
    may.readSecrets(scope, config, ["nomad", "consul", "vault"]),
    may.readAll(scope, [clusterSecrets(config.name).nomadManagementToken]),
  );
}
