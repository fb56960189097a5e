import {
  DescribeAutoScalingInstancesCommand,
  DescribeTrafficSourcesCommand,
  PutLifecycleHookCommand,
  SetDesiredCapacityCommand,
} from "@aws-sdk/client-auto-scaling";
import { TerminateInstancesCommand } from "@aws-sdk/client-ec2";
import { PutEventsCommand } from "@aws-sdk/client-eventbridge";
import { SQSClient } from "@aws-sdk/client-sqs";
import { describe, expect, it, vi } from "vitest";
import { redrive, sendDeadLetter } from "../../core/clients/aws/dead-letters.ts";
import { openAwsClient } from "../../core/clients/aws/sdk.ts";
import { startFaceWorld } from "../helpers/aws.ts";

const GROUP = "nomad-clients";
const NODE = "i-0aaaaaaaaaaaaaaaa";

async function worldWithGroup() {
  const world = await startFaceWorld();
  world.model.autoScaling.createGroup({ name: GROUP, instances: [{ id: NODE }] });
  return world;
}

// What Drover itself calls is in test/clients/aws.
describe("Auto Scaling over HTTP", () => {
  it("takes a hook and a size from an operator, and refuses too much", async () => {
    const { autoScaling, model } = await worldWithGroup();
    await autoScaling.send(
      new PutLifecycleHookCommand({
        AutoScalingGroupName: GROUP,
        LifecycleHookName: "drain",
        LifecycleTransition: "autoscaling:EC2_INSTANCE_TERMINATING",
        HeartbeatTimeout: 300,
        DefaultResult: "CONTINUE",
      }),
    );
    expect(model.autoScaling.group(GROUP).hooks.get("drain")).toMatchObject({
      transition: "terminating",
      heartbeatTimeoutSeconds: 300,
      defaultResult: "CONTINUE",
    });
    const resize = (DesiredCapacity: number) =>
      autoScaling.send(
        new SetDesiredCapacityCommand({ AutoScalingGroupName: GROUP, DesiredCapacity }),
      );
    await resize(2);
    expect(model.autoScaling.group(GROUP).members.size).toBe(2);
    await expect(resize(5_000)).rejects.toMatchObject({ name: "ValidationError" });
    const tooMany = Array.from({ length: 51 }, (_, n) => `i-${String(n).padStart(17, "0")}`);
    await expect(
      autoScaling.send(new DescribeAutoScalingInstancesCommand({ InstanceIds: tooMany })),
    ).rejects.toMatchObject({ name: "ValidationError" });
  });

  it("names an action it does not have", async () => {
    const { autoScaling } = await startFaceWorld();
    await expect(
      autoScaling.send(new DescribeTrafficSourcesCommand({ AutoScalingGroupName: "any" })),
    ).rejects.toMatchObject({
      name: "InvalidAction",
      message: expect.stringContaining("autoscaling:DescribeTrafficSources"),
    });
  });
});

it("EC2 over HTTP ends an instance", async () => {
  const { ec2, model, clock } = await worldWithGroup();
  await ec2.send(new TerminateInstancesCommand({ InstanceIds: [NODE] }));
  await clock.advance(60);
  expect(model.ec2.get(NODE).state).toBe("terminated");
});

it("EventBridge refuses a source that begins with aws.", async () => {
  const { eventBridge } = await startFaceWorld();
  const entry = { DetailType: "Replay", Detail: "{}", Source: "aws.autoscaling" };
  const answer = await eventBridge.send(new PutEventsCommand({ Entries: [entry] }));
  expect(answer.FailedEntryCount).toBe(1);
  expect(answer.Entries?.[0]?.ErrorCode).toBe("NotAuthorizedForSourceException");
});

it("a function's client, which follows a queue's URL, sends and redrives a dead letter", async () => {
  const { model, endpoint } = await startFaceWorld();
  vi.stubEnv("AWS_ENDPOINT_URL", endpoint);
  const dead = model.sqs.createQueue({ name: "dead" });
  const queue = model.sqs.createQueue({
    name: "work",
    deadLetter: { queue: dead, maxReceiveCount: 3 },
  });
  const client = openAwsClient(SQSClient);
  await sendDeadLetter(client, queue.arn, "poison", undefined);
  await redrive(client, dead.arn);
  expect([queue.bodies(), dead.bodies()]).toEqual([["poison"], []]);
});
