import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import { SSMClient } from "@aws-sdk/client-ssm";
import { expect, it } from "vitest";
import { createImages } from "../../lambdas/run-runbook/clients/images.ts";

// The model's groups have one instance type.
it("a group with several instance types keeps them, and its share of Spot, when it gets another image", async () => {
  const policyWith = (LaunchTemplateSpecification) => ({
    LaunchTemplate: {
      LaunchTemplateSpecification,
      Overrides: [{ InstanceRequirements: { VCpuCount: { Min: 4 }, MemoryMiB: { Min: 8_192 } } }],
    },
    InstancesDistribution: { OnDemandPercentageAboveBaseCapacity: 0 },
  });
  const described = { LaunchTemplateId: "lt-a", LaunchTemplateName: "a", Version: "3" };
  const sent = [];
  const clients = [new AutoScalingClient({}), new EC2Client({}), new SSMClient({})] as const;
  for (const client of clients) {
    client.send = async ({ input }) => {
      sent.push(input);
      return {
        AutoScalingGroups: [{ DesiredCapacity: 7, MixedInstancesPolicy: policyWith(described) }],
        LaunchTemplateVersion: { VersionNumber: 5 },
      };
    };
  }
  await createImages(...clients).launch("batch", "ami-2", "why");
  expect(sent.slice(1)).toEqual([
    {
      LaunchTemplateId: "lt-a",
      SourceVersion: "3",
      VersionDescription: "why",
      LaunchTemplateData: { ImageId: "ami-2" },
      ClientToken: expect.stringMatching(/^\w{64}$/),
    },
    {
      AutoScalingGroupName: "batch",
      MixedInstancesPolicy: policyWith({ LaunchTemplateId: "lt-a", Version: "5" }),
    },
  ]);
});
