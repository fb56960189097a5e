import type { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import {
  isPublished,
  type PublishedRotation,
  wrappedOf,
} from "../../core/contracts/config/rotation.ts";
import { reloadDocument } from "../../core/contracts/names.ts";
import type { Deployment, Permissions } from "./statements.ts";
import * as may from "./statements.ts";

/** What rotate-tokens needs of AWS for the configured rotations, and nothing more. */
export function rotateTokensPermissions(
  scope: Construct,
  { config, table, bus }: Deployment,
): Permissions {
  const published = (config.rotate?.of ?? []).filter(isPublished);
  return may.combine(
    may.useTable(table, "dynamodb:Query"),
    may.tellOutcomes(bus),
    rotateSecrets(scope, published),
    writeParameters(scope, published),
    deliverWrapped(scope, published),
    reloadConsumers(scope, config, published),
    findConsulAgents(published),
    may.readMintingAndWatchedSecrets(scope, config),
  );
}

function rotateSecrets(scope: Construct, published: readonly PublishedRotation[]): Permissions {
  const arns = unique(published.map(({ secret }) => may.secretArn(scope, secret)));
  if (arns.length === 0) return may.NOTHING;
  const actions = [
    "secretsmanager:DescribeSecret",
    "secretsmanager:GetSecretValue",
    "secretsmanager:PutSecretValue",
    "secretsmanager:UpdateSecretVersionStage",
  ];
  return may.combine(
    may.allow(actions, arns),
    may.useKeysOf(scope, "secretsmanager", arns, "kms:Decrypt", "kms:GenerateDataKey"),
  );
}

function writeParameters(scope: Construct, published: readonly PublishedRotation[]): Permissions {
  const names = unique(published.flatMap(({ parameter }) => parameter ?? []));
  if (names.length === 0) return may.NOTHING;
  const arns = names.map((name) => may.parameterArn(scope, name));
  return may.combine(
    may.allow(["ssm:GetParameter", "ssm:PutParameter"], arns),
    may.describe("ssm:DescribeParameters"),
    // The key itself encrypts a parameter of the standard tier, and a data key encrypts a longer one.
    may.useKeysOf(scope, "ssm", arns, "kms:Decrypt", "kms:Encrypt", "kms:GenerateDataKey"),
  );
}

function deliverWrapped(scope: Construct, published: readonly PublishedRotation[]): Permissions {
  const names = wrappedOf(published).map(({ path }) => `${path}/*`);
  if (names.length === 0) return may.NOTHING;
  const arns = names.map((name) => may.parameterArn(scope, name));
  return may.combine(
    may.describe("autoscaling:DescribeAutoScalingGroups"),
    may.makeTagged(scope, names),
    may.useKeysOf(scope, "ssm", arns, "kms:Encrypt"),
  );
}

function reloadConsumers(
  scope: Construct,
  { name }: Config,
  published: readonly PublishedRotation[],
): Permissions {
  const groups = unique(published.flatMap(({ reload }) => reload?.groups ?? []));
  if (groups.length === 0) return may.NOTHING;
  return may.combine(
    may.describe(
      "autoscaling:DescribeAutoScalingGroups",
      "ssm:GetCommandInvocation",
      "ssm:ListCommandInvocations",
    ),
    may.sendToGroups(scope, reloadDocument(name), groups),
  );
}

/** Finding the machines of Consul agents. Drover gives them their tokens by Consul's own API. */
function findConsulAgents(published: readonly PublishedRotation[]): Permissions {
  const isNamed = published.some((each) => "agents" in each && each.agents);
  return isNamed
    ? may.describe("autoscaling:DescribeAutoScalingGroups", "ec2:DescribeInstances")
    : may.NOTHING;
}

function unique(names: readonly string[]): string[] {
  return [...new Set(names)];
}
