import {
  GetPolicyCommand,
  GetRoleCommand,
  IAMClient,
  SimulatePrincipalPolicyCommand,
} from "@aws-sdk/client-iam";
import { isNamed } from "../../core/clients/aws/sdk.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { openClient } from "../../views/sources/aws.ts";
import { property, type StackTemplate } from "./assembly.ts";
import { attempt, type Obstacle } from "./attempt.ts";
import { bootstrapName } from "./cdk-roles.ts";

/** Whether a deployment creates a role, or changes the permissions boundary of one. */
export function changesRoles(
  deployed: readonly StackTemplate[],
  wanted: readonly StackTemplate[],
): boolean {
  const rolesOf = (stacks: readonly StackTemplate[]): string[] =>
    stacks.flatMap(({ id, resources }) =>
      Object.entries(resources).flatMap(([name, each]) =>
        each.Type === "AWS::IAM::Role"
          ? JSON.stringify([id, name, property(each, "PermissionsBoundary")])
          : [],
      ),
    );
  const existing = new Set(rolesOf(deployed));
  return rolesOf(wanted).some((role) => !existing.has(role));
}

/** Whether CloudFormation's role may create roles with the configured permissions boundary, or with none. */
export async function checkBoundary(config: Config): Promise<Obstacle[]> {
  const { region, permissionsBoundary: configured } = config;
  const iam = openClient(IAMClient, { region });
  if (configured && (await isMissing(iam, configured)))
    return [{ text: `permissionsBoundary: IAM has no policy ${configured}.`, isFatal: true }];
  const RoleName = bootstrapName("cfn-exec-role", config);
  const { Role } =
    (await attempt((options) => iam.send(new GetRoleCommand({ RoleName }), options))) ?? {};
  const own = Role?.PermissionsBoundary?.PermissionsBoundaryArn;
  if (!own || own === configured) return [];
  const [asConfigured, withOwn] = await Promise.all(
    [configured, own].map((boundary) => mayCreateRole(iam, Role.Arn, boundary)),
  );
  if (asConfigured) return [];
  // The simulation lacks the roles' names and tags, so a denial counts only if the boundary alone decides it.
  const isFatal = asConfigured === false && withOwn === true;
  const finding = isFatal ? "can't" : "may be unable to";
  const roles = configured ? `with the boundary ${configured}` : "without a permissions boundary";
  const text = `CloudFormation's role ${RoleName} ${finding} create roles ${roles}. To give them its own boundary, set:\n  permissionsBoundary: ${own}`;
  return [{ text, isFatal }];
}

function isMissing(iam: IAMClient, PolicyArn: string): Promise<boolean | undefined> {
  return attempt((options) =>
    iam.send(new GetPolicyCommand({ PolicyArn }), options).then(
      () => false,
      (error: unknown) => isNamed(error, "NoSuchEntityException"),
    ),
  );
}

/** @returns undefined if IAM's simulator does not answer. */
async function mayCreateRole(
  iam: IAMClient,
  PolicySourceArn: string | undefined,
  boundary: string | undefined,
): Promise<boolean | undefined> {
  const key = { ContextKeyName: "iam:PermissionsBoundary", ContextKeyType: "string" } as const;
  const command = new SimulatePrincipalPolicyCommand({
    PolicySourceArn,
    ActionNames: ["iam:CreateRole"],
    ...(boundary && { ContextEntries: [{ ...key, ContextKeyValues: [boundary] }] }),
  });
  const [result] =
    (await attempt((options) => iam.send(command, options)))?.EvaluationResults ?? [];
  return result && result.EvalDecision === "allowed";
}
