import { Aws, Validations } from "aws-cdk-lib";
import { ManagedPolicy, PermissionsBoundary, type Role } from "aws-cdk-lib/aws-iam";
import type { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";

/** Gives all roles in a scope the configured permissions boundary, including the roles of the CDK's custom resources. */
export function addBoundary(scope: Construct, { permissionsBoundary: arn }: Config): void {
  if (arn)
    PermissionsBoundary.of(scope).apply(ManagedPolicy.fromManagedPolicyArn(scope, "Boundary", arn));
}

/** Attaches existing managed policies by their ARNs. */
export function addNamedPolicies(role: Role, arns: readonly string[] = []): void {
  for (const [index, arn] of arns.entries()) {
    role.addManagedPolicy(ManagedPolicy.fromManagedPolicyArn(role, `Managed${index}`, arn));
    Validations.of(role).acknowledge({
      id: `AwsSolutions::AwsSolutions-IAM4[Policy::${arn.replace(Aws.PARTITION, "<AWS::Partition>")}]`,
      reason: "The policy was chosen for this one role.",
    });
  }
}
