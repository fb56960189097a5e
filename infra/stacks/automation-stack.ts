import { CfnOutput, Stack, type StackProps } from "aws-cdk-lib";
import type { Construct } from "constructs";
import { DroverAutomation, type FromConfig, pascalCase } from "../constructs/automation.ts";

/** Drover itself in a stack of its own, with outputs for each function. */
export class AutomationStack extends Stack {
  readonly automation: DroverAutomation;

  constructor(scope: Construct, id: string, props: StackProps & FromConfig) {
    super(scope, id, props);
    // The CDK leaves the id `Default` out of logical ids.
    this.automation = new DroverAutomation(this, "Default", props);
    for (const [name, { work, role }] of this.automation.functions) {
      const outputs = {
        QueueUrl: work.queue.queueUrl,
        DeadLetterQueueUrl: work.deadLetterQueue.queueUrl,
        DeadLetterQueueArn: work.deadLetterQueue.queueArn,
        RoleArn: role.roleArn,
      };
      for (const [output, value] of Object.entries(outputs)) {
        new CfnOutput(this, `${pascalCase(name)}${output}`, { value });
      }
    }
  }
}
