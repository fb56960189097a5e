import {
  CfnResource,
  CfnWaitConditionHandle,
  DefaultStackSynthesizer,
  type StackProps,
} from "aws-cdk-lib";
import type { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import { STACKS } from "../../core/contracts/names.ts";
import type { FromConfig } from "../constructs/automation.ts";
import { addBoundary } from "../constructs/owners-policies.ts";
import { addTags } from "../constructs/tags.ts";
import { AutomationStack } from "./automation-stack.ts";
import { refuseOversized } from "./limits.ts";
import { PlatformStack } from "./platform-stack.ts";

/** The name, place and protection of one of a deployment's stacks. */
export function stackProps(config: Config, name: keyof typeof STACKS): StackProps {
  const { bootstrapQualifier: qualifier } = config;
  return {
    stackName: `${config.name}-${name}`,
    description: `Drover: ${STACKS[name]}`,
    env: { account: config.account, region: config.region },
    terminationProtection: config.cluster?.terminationProtection,
    ...(qualifier && { synthesizer: new DefaultStackSynthesizer({ qualifier }) }),
  };
}

/** Adds the stacks that a new and an existing cluster have in common: Drover itself, and the platform if there is one. */
export function addAutomation(
  scope: Construct,
  props: FromConfig,
): { readonly stack: AutomationStack; readonly services: PlatformStack | undefined } {
  const { config, foundation } = props;
  const stack = new AutomationStack(scope, "Automation", {
    ...stackProps(config, "automation"),
    ...props,
  });
  const services =
    config.platform &&
    new PlatformStack(scope, "Platform", {
      ...stackProps(config, "platform"),
      submitterArn: stack.automation.roleOf("submit-jobs").roleArn,
      alarms: stack.automation.alarms,
      config,
      foundation,
    });
  // Its function has the job files that go with the platform's variables.
  services?.addStackDependency(stack);
  return { stack, services };
}

/** Tags the resources of a stack, bounds its roles, checks its size, and keeps it if it is empty. */
export function finishStack(stack: Construct, config: Config): void {
  addTags(stack, config);
  addBoundary(stack, config);
  refuseOversized(stack);
  // The CDK deletes a stack without resources, which termination protection refuses. This resource does nothing.
  if (!stack.node.findAll().some(CfnResource.isCfnResource))
    new CfnWaitConditionHandle(stack, "Empty");
}
