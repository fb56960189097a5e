import { AutoScalingClient, type AutoScalingGroup } from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import { listGroups, readFailedLaunch } from "../../core/clients/aws/auto-scaling.ts";
import { readConsole } from "../../core/clients/aws/ec2.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { scriptLinesOf } from "../../core/contracts/util/boot-log.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { openClient } from "../../views/sources/aws.ts";
import { readFirstStart } from "../../views/sources/table.ts";
import type { Configured } from "../deployment.ts";
import { print } from "../output.ts";
import { groupNamesIn, type Stack } from "./assembly.ts";
import { isDenied } from "./stack-status.ts";

const POLL_SECONDS = 20;
const REQUEST_TIMEOUT_CONFIG = {
  requestHandler: { requestTimeout: 10_000, throwOnRequestTimeout: true },
};
/** A sample is enough, since machines that start together fail for the same reason. */
const MAX_GROUPS = 5;
const MAX_CONSOLES = 3;
/** How long the final progress read may delay the error of a failed stack. */
const FINAL_READ_SECONDS = 10;

/**
 * While `deploy` runs, prints what the machines of a stack wait for: the step of the first start, failed launches, and the
 * lines of their boot scripts. Each line is printed once. A source that can't be read never fails the deployment.
 */
export async function withProgress(
  deployment: Configured,
  stack: Stack,
  deploy: () => Promise<void>,
): Promise<void> {
  const groups = groupNamesIn([stack]);
  if (groups.length === 0) return deploy();
  const since = new Date();
  const [autoScaling, ec2] = [
    openClient(AutoScalingClient, REQUEST_TIMEOUT_CONFIG),
    openClient(EC2Client, REQUEST_TIMEOUT_CONFIG),
  ];
  const printed = new Set<string>();
  let hasDeployEnded = false;
  const show = async (source: string, read: () => Promise<string[]>): Promise<void> => {
    const lines = await read().catch((error: unknown) =>
      isDenied(error) ? [`these credentials may not read ${source}`] : [],
    );
    for (const line of lines.map((each) => oneLine(each, 1_000))) {
      if (!hasDeployEnded && !printed.has(line)) print(`  ${line}`);
      printed.add(line);
    }
  };
  const showAll = (): Promise<unknown> =>
    Promise.all([
      stack.id === "Servers" &&
        show("the progress of the first start", () => readFirstStartStep(deployment)),
      show("the Auto Scaling groups", async () => {
        const all = await listGroups(autoScaling, groups);
        // One group at a time: CloudFormation and the drains share Auto Scaling's quota of requests.
        for (const group of all.filter(isStarting).slice(0, MAX_GROUPS)) {
          await show("the failed launches", () => readFailedLaunches(autoScaling, group, since));
          await show("the console output of the machines", () => readConsoles(ec2, group));
        }
        return [];
      }),
    ]);
  let reading: Promise<unknown> | undefined;
  const poll = (): Promise<unknown> =>
    (reading ??= showAll().finally(() => {
      reading = undefined;
    }));
  const timer = setInterval(poll, POLL_SECONDS * 1_000);
  try {
    await deploy();
  } catch (error) {
    const timeout = AbortSignal.timeout(FINAL_READ_SECONDS * 1_000);
    await Promise.race([showAll(), new Promise((end) => timeout.addEventListener("abort", end))]);
    throw error;
  } finally {
    hasDeployEnded = true;
    clearInterval(timer);
  }
}

async function readFirstStartStep({ table }: Configured): Promise<string[]> {
  const { waiting } = (await readFirstStart(await table())) ?? {};
  return waiting && waiting.code !== CODES.setUp ? [`first start: ${waiting.why}`] : [];
}

function isStarting({ DesiredCapacity = 0, Instances = [] }: AutoScalingGroup): boolean {
  return (
    Instances.filter(({ LifecycleState }) => LifecycleState === "InService").length <
    DesiredCapacity
  );
}

async function readFailedLaunches(
  client: AutoScalingClient,
  { AutoScalingGroupName: name = "" }: AutoScalingGroup,
  since: Date,
): Promise<string[]> {
  const why = await readFailedLaunch(client, name, since);
  return why ? [`${name}: a launch has failed: ${why}`] : [];
}

async function readConsoles(
  client: EC2Client,
  { AutoScalingGroupName: name, Instances = [] }: AutoScalingGroup,
): Promise<string[]> {
  const starting = Instances.filter(({ LifecycleState }) => LifecycleState?.startsWith("Pending"));
  const lines = starting.slice(0, MAX_CONSOLES).map(async (instance) => {
    const id = InstanceId.parse(instance.InstanceId);
    const output = (await readConsole(client, id)) ?? "";
    return scriptLinesOf(output).map((line) => `${name} ${id}: ${line.replace("drover: ", "")}`);
  });
  return (await Promise.all(lines)).flat();
}
