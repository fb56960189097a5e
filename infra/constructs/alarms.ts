import { Duration, Stack } from "aws-cdk-lib";
import {
  Alarm,
  ComparisonOperator,
  type IMetric,
  Metric,
  TreatMissingData,
} from "aws-cdk-lib/aws-cloudwatch";
import { SnsAction } from "aws-cdk-lib/aws-cloudwatch-actions";
import { PolicyStatement, ServicePrincipal } from "aws-cdk-lib/aws-iam";
import { type ITopic, Topic } from "aws-cdk-lib/aws-sns";
import { EmailSubscription } from "aws-cdk-lib/aws-sns-subscriptions";
import { Construct } from "constructs";
import type { Config } from "../../core/contracts/config/index.ts";
import type { FunctionName } from "../../core/contracts/functions.ts";
import { alarmTopicName, METRICS_NAMESPACE } from "../../core/contracts/names.ts";
import { ALARMS, type AlarmEntry, alarmsOf, type MetricSource } from "./alarm-table.ts";

/** Where alarms go, or why there are none: whoever creates a function has to choose. */
export type AlarmChoice =
  | { readonly topic: ITopic; readonly runbook: string }
  | { readonly off: true; readonly because: string };

/** Creates the topic `<deployment>-alarms`, which sends the account's alarms to some addresses. */
export function alarmTopic(
  scope: Construct,
  deployment: string,
  emails: readonly string[],
): ITopic {
  const topic = new Topic(scope, "AlarmTopic", {
    topicName: alarmTopicName(deployment),
    enforceSSL: true,
  });
  // The policy for TLS replaces the default one, which would have allowed this.
  topic.addToResourcePolicy(
    new PolicyStatement({
      principals: [new ServicePrincipal("cloudwatch.amazonaws.com")],
      actions: ["sns:Publish"],
      resources: [topic.topicArn],
      conditions: { StringEquals: { "aws:SourceAccount": Stack.of(scope).account } },
    }),
  );
  for (const email of new Set(emails)) topic.addSubscription(new EmailSubscription(email));
  return topic;
}

interface FunctionAlarmsProps extends MetricSource {
  readonly name: FunctionName;
  readonly config?: Config;
  /** The dimension `service` under which the function writes its own metrics. */
  readonly serviceName: string;
  /** Told when an alarm goes off, and when it is over. */
  readonly topic: ITopic;
  /** Where docs/alarms.md is. */
  readonly runbook: string;
}

/** The alarms of a function. Each says how to find out what it is about, and links to its heading in docs/alarms.md. */
export class FunctionAlarms extends Construct {
  constructor(scope: Construct, id: string, props: FunctionAlarmsProps) {
    super(scope, id);
    const action = new SnsAction(props.topic);
    for (const name of alarmsOf(props.name, props.config)) {
      const entry: AlarmEntry = ALARMS[name];
      const commands = entry.commands.map((command) => `"${command}"`).join(" and ");
      const alarm = new Alarm(this, name, {
        alarmName: `${props.serviceName}-${name}`,
        alarmDescription: `${entry.means} Run ${commands}. What to do: ${props.runbook}#${name}`,
        metric: metricOf(entry, props),
        ...limitOf(entry),
      });
      alarm.addAlarmAction(action);
      alarm.addOkAction(action);
    }
  }
}

function metricOf({ metric, ...entry }: AlarmEntry, props: FunctionAlarmsProps): IMetric {
  if (typeof metric === "function") return metric(props);
  return new Metric({
    namespace: METRICS_NAMESPACE,
    metricName: metric,
    dimensionsMap: { service: props.serviceName },
    statistic: entry.statistic ?? (entry.silentMinutes ? "SampleCount" : "Sum"),
    period: Duration.minutes(entry.withinMinutes ?? 1),
  });
}

function limitOf({ atLeast = 1, minutesOfFive, silentMinutes }: AlarmEntry) {
  const { LESS_THAN_THRESHOLD, GREATER_THAN_OR_EQUAL_TO_THRESHOLD } = ComparisonOperator;
  return {
    threshold: atLeast,
    comparisonOperator: silentMinutes ? LESS_THAN_THRESHOLD : GREATER_THAN_OR_EQUAL_TO_THRESHOLD,
    evaluationPeriods: silentMinutes ?? (minutesOfFive ? 5 : 1),
    ...(!silentMinutes && { datapointsToAlarm: minutesOfFive ?? 1 }),
    treatMissingData: silentMinutes ? TreatMissingData.BREACHING : TreatMissingData.NOT_BREACHING,
  };
}
