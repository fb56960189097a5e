import { randomInt } from "node:crypto";
import { CloudWatch, type MetricAlarm } from "@aws-sdk/client-cloudwatch";
import { PublishCommand, SNSClient } from "@aws-sdk/client-sns";
import { isNamed } from "../../core/clients/aws/sdk.ts";
import { deliveryOf } from "../../core/contracts/config/notifications.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { REAL } from "../servers.ts";
import type { Attempt } from "../verify/verification.ts";
import { type Drill, secondsSince } from "./drill.ts";
import { POLL_SECONDS } from "./state.ts";

/** An urgent alarm that ends after a minute by design. CloudWatch resets it at its next evaluation. */
const ALARM = "sweep-new-service-outage";

/** The drill `alarm`. Only the two messages have the codes. */
export async function alarm(run: Drill): Promise<Result> {
  if ("off" in run.config.alarms) throw new UserError("the configuration turns the alarms off");
  run.showProgress("reading the alarm");
  const cloudWatch = openClient(CloudWatch);
  const { AlarmName } = await readQuietAlarm(run, cloudWatch);
  const topic = deliveryOf(run.config)?.topicArn;
  await run.confirm(
    `raises the urgent alarm ${AlarmName}${topic ? `, and publishes to ${topic}` : ""}. That pages whoever is on call.`,
  );

  const sentAt = REAL.now();
  const senders: Record<string, (text: string) => Promise<Result>> = {
    alarm: (text) => raise(run, cloudWatch, text),
    ...(topic && { notification: (text) => publish(run, topic, text) }),
  };
  const codes = new Map<string, string>();
  for (const [what, send] of Object.entries(senders)) {
    codes.set(what, String(randomInt(100_000, 1_000_000)));
    const sent = await send(
      `This is a drill, and nothing is wrong. The ${what}'s code is ${codes.get(what)}.`,
    );
    if (sent.state !== "ok") return sent;
    run.showProgress(sent.text);
  }
  for (const [what, code] of codes) {
    let answer = await run.ask(`Type the ${what}'s code, or only Enter if it does not arrive:`);
    while (answer && answer !== code)
      answer = await run.ask(`That is not the ${what}'s code. Type it again:`);
    if (answer === undefined)
      return unsure(
        `SNS has taken the ${what}, but nobody has typed its code`,
        "run the drill in a terminal",
      );
    if (!answer)
      return wrong(`the ${what} has not arrived`, "drover doctor checks the subscriptions");
  }
  const text = `the ${[...codes.keys()].join(" and the ")} reached a person within ${secondsSince(sentAt)} s`;
  return topic ? ok(text) : unsure(`${text}, but the notifications have no SNS topic to test`);
}

/** CloudWatch runs an alarm's actions only when its state changes. */
async function readQuietAlarm({ config }: Drill, cloudWatch: CloudWatch): Promise<MetricAlarm> {
  const name = `${config.name}-${ALARM}`;
  const [found] = (await cloudWatch.describeAlarms({ AlarmNames: [name] })).MetricAlarms ?? [];
  if (!found) throw new UserError(`there is no alarm ${name} (drover doctor)`);
  if (found.StateValue === "ALARM")
    throw new UserError(`the alarm ${name} is on already (drover status)`);
  return found;
}

/** Sets the alarm's state, and waits until its history shows that each topic has taken the message. */
async function raise(run: Drill, cloudWatch: CloudWatch, StateReason: string): Promise<Result> {
  const { AlarmName, ActionsEnabled, AlarmActions = [] } = await readQuietAlarm(run, cloudWatch);
  if (!ActionsEnabled)
    return wrong(
      `the actions of ${AlarmName} are disabled`,
      `aws cloudwatch enable-alarm-actions --alarm-names ${AlarmName}`,
    );
  const query = { AlarmName, HistoryItemType: "Action", ScanBy: "TimestampDescending" } as const;
  const readHistory = async () =>
    (await cloudWatch.describeAlarmHistory(query)).AlarmHistoryItems ?? [];
  // Earlier actions are told apart by CloudWatch's clock, since this machine's may differ.
  const lastActionAt = Number((await readHistory())[0]?.Timestamp ?? 0);
  run.signal.throwIfAborted();
  run.ongoing = `the messages may still arrive, and CloudWatch resets ${AlarmName} by itself`;
  await cloudWatch.setAlarmState({ AlarmName, StateValue: "ALARM", StateReason });
  run.showProgress(`raised ${AlarmName}, which CloudWatch has yet to send`);
  const poll = async (): Promise<Attempt> => {
    const summaries = (await readHistory())
      .filter(({ Timestamp }) => Number(Timestamp) > lastActionAt)
      .map(({ HistorySummary = "" }) => HistorySummary);
    const failure = summaries.find((each) => each.startsWith("Failed"));
    const fix =
      "the topic has to exist, and its policy and its key have to admit cloudwatch.amazonaws.com";
    if (failure) return { ...wrong(`${AlarmName}: ${failure}`, fix), isFinal: true };
    const open = AlarmActions.find(
      (arn) => !summaries.includes(`Successfully executed action ${arn}`),
    );
    return open
      ? unsure(`the history of ${AlarmName} shows no action for ${open}`)
      : ok(`CloudWatch has sent the alarm to ${AlarmActions.join(" and ")}`);
  };
  return run.until(poll, undefined, POLL_SECONDS);
}

async function publish({ config }: Drill, TopicArn: string, Message: string): Promise<Result> {
  const command = new PublishCommand({
    TopicArn,
    Subject: `Drover drill in ${config.name}`,
    Message,
  });
  try {
    await openClient(SNSClient, { region: config.region }).send(command);
    return ok(`published a notification to ${TopicArn}`);
  } catch (error) {
    const text = `can't publish to ${TopicArn}: ${oneLine((error as Error).message, 300)}`;
    // A topic that refuses the caller may still admit Drover's function.
    return isNamed(error, "NotFoundException")
      ? wrong(text, "drover doctor")
      : unsure(text, "you need sns:Publish on the topic, and the use of its key");
  }
}
