import { CfnResource } from "aws-cdk-lib";
import { CfnManagedPolicy, CfnPolicy } from "aws-cdk-lib/aws-iam";
import type { Construct } from "constructs";
import { ConfigError } from "../../core/contracts/config/index.ts";
import { INLINE_CHARACTERS, POLICY_CHARACTERS, policyLength } from "../constructs/function-role.ts";

const MAX_RESOURCES = 500;

/** Makes synthesis throw a `ConfigError` if AWS would certainly refuse the stack. No quota raises these limits. */
export function refuseOversized(stack: Construct): void {
  const validate = (): string[] => {
    const resources = stack.node.findAll().filter(CfnResource.isCfnResource);
    if (resources.length > MAX_RESOURCES) {
      throw new ConfigError(
        `the stack ${stack.node.id} would have ${resources.length} resources, and CloudFormation allows ${MAX_RESOURCES}: ` +
          "use fewer pools, volumes or roles, or move some to a deployment of their own",
      );
    }
    for (const each of resources) {
      if (each instanceof CfnPolicy) checkLength(each, INLINE_CHARACTERS);
      if (each instanceof CfnManagedPolicy) checkLength(each, POLICY_CHARACTERS);
    }
    return [];
  };
  stack.node.addValidation({ validate });
}

function checkLength(policy: CfnPolicy | CfnManagedPolicy, max: number): void {
  const length = policyLength(policy, policy.policyDocument, () => "");
  if (length <= max) return;
  throw new ConfigError(
    `the policy ${policy.node.scope?.node.path} would have at least ${length} characters, and IAM allows ${max}: ` +
      "name fewer resources, or move them to a managed policy of your own in policyArns",
  );
}
