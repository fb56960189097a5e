import {
  Alarm,
  AlarmState,
  AlarmStatusWidget,
  Dashboard,
  GraphWidget,
  type IMetric,
  SearchExpression,
} from "aws-cdk-lib/aws-cloudwatch";
import type { Construct } from "constructs";
import type { FunctionName } from "../../core/contracts/functions.ts";
import { METRICS, METRICS_NAMESPACE, type MetricName } from "../../core/contracts/names.ts";
import type { EventDrivenFunction } from "./event-driven-function.ts";

/** The graphs in their order, two in a row. */
const GRAPHS = {
  work: "In progress",
  seconds: "How long it takes: the longest, in seconds",
  late: "Too late, given up or left over",
  waits: "What Drover waits for",
  credentials: "Credentials",
  messages: "Messages and passes, and events that Drover can't use",
} as const;

/** The graph of each metric. */
const SHOWN_IN: Readonly<Record<keyof typeof METRICS, keyof typeof GRAPHS>> = {
  message: "messages",
  pass: "messages",
  found: "work",
  hookCompleted: "work",
  restarted: "work",
  healReplaced: "work",
  ineligibleAfterSeconds: "seconds",
  emptyAfterSeconds: "seconds",
  joinedAfterSeconds: "seconds",
  sweepSeconds: "seconds",
  snapshotSeconds: "seconds",
  rotationLookSeconds: "seconds",
  jobWaitSeconds: "seconds",
  imageTooOld: "late",
  softwareTooOld: "late",
  imageRejected: "late",
  patchingOverdue: "late",
  deadlinePassed: "late",
  endingUndrained: "late",
  hookLost: "late",
  tickOverdue: "late",
  joinAbandoned: "late",
  keptVolumeFailed: "late",
  refreshFailed: "late",
  groupShort: "late",
  groupUnmanaged: "late",
  nodeLeftPool: "late",
  nodeMismatch: "late",
  volumeFilling: "late",
  volumeFull: "late",
  volumeUnusable: "late",
  volumeBackupTooOld: "late",
  launchesFailing: "late",
  setupFailing: "late",
  servicesDown: "late",
  newServiceOutages: "late",
  heldOff: "late",
  repairBlocked: "late",
  leftBehind: "late",
  leftOver: "late",
  retained: "late",
  voterWithoutInstance: "late",
  serversWithoutLeader: "late",
  serversDegraded: "late",
  serverHeldUp: "late",
  outcomeUntold: "late",
  nomadUnavailable: "waits",
  consulUnavailable: "waits",
  vaultUnavailable: "waits",
  unreadableItem: "waits",
  awsRefused: "waits",
  checksUnread: "waits",
  nomadTokenTooNarrow: "waits",
  sweepBlind: "waits",
  joinBreakerOpen: "waits",
  healBreakerOpen: "waits",
  jobFillsDisks: "waits",
  introductionIntercepted: "credentials",
  startHeldUp: "waits",
  rotationTakenBack: "credentials",
  certificateExpiring: "credentials",
  certificateRequestFailed: "credentials",
  caExpiring: "credentials",
  certificateCheckSeconds: "seconds",
  rotationExpiring: "credentials",
  rotationStillUsed: "credentials",
  rotationHeldUp: "credentials",
  rotationUnwatched: "credentials",
  rotationStranded: "credentials",
  rotationUndone: "credentials",
  jobChanged: "waits",
  jobFailing: "waits",
  keysNotPublished: "waits",
  notificationUnsent: "messages",
  unparsable: "messages",
  messageFailed: "messages",
  notOurs: "messages",
  healthWithoutInstances: "messages",
};

/** CloudWatch refuses a dashboard with more. */
const MAX_ALARMS_IN_A_WIDGET = 100;

interface DeploymentDashboardProps {
  /** The name of the deployment, and of the dashboard. */
  readonly deployment: string;
  readonly functions: ReadonlyMap<FunctionName, EventDrivenFunction>;
}

/** The deployment at a glance: is all well, what is in work, what came late, and what Drover waits for. */
export class DeploymentDashboard extends Dashboard {
  constructor(scope: Construct, id: string, { deployment, functions }: DeploymentDashboardProps) {
    super(scope, id, { dashboardName: deployment });
    const made = [...functions.values()];
    const alarms = made
      .flatMap(({ node }) => node.findAll())
      .filter((each) => each instanceof Alarm);
    const parts = Math.ceil(alarms.length / MAX_ALARMS_IN_A_WIDGET);
    for (let part = 1; part <= parts; part++) {
      const title = `Alarms that are on${parts > 1 ? ` (${part} of ${parts})` : ""}: all is well if there are none`;
      const shown = alarms.splice(0, MAX_ALARMS_IN_A_WIDGET);
      const states = [AlarmState.ALARM];
      this.addWidgets(new AlarmStatusWidget({ title, alarms: shown, states, width: 24 }));
    }
    const services = made.map((each) => each.function.functionName);
    const metrics = Object.entries(METRICS) as [keyof typeof METRICS, MetricName][];
    const graphs = Object.entries(GRAPHS).map(([graph, title]) => {
      const shown = metrics.filter(([key]) => SHOWN_IN[key] === graph);
      return { title, left: shown.map(([, metric]) => totalOf(metric, services)) };
    });
    const failed = [...functions].map(([label, { work }]) =>
      work.deadLetterQueue.metricApproximateNumberOfMessagesVisible({
        label,
        statistic: "Maximum",
      }),
    );
    const all = [...graphs, { title: "Messages in the dead-letter queues", left: failed }];
    this.addWidgets(...all.map((graph) => new GraphWidget({ ...graph, width: 12 })));
  }
}

/** A metric of all functions together. Searched for, since not every function writes each. */
function totalOf(metric: MetricName, services: readonly string[]): IMetric {
  const [sum, each] = metric.endsWith("Seconds") ? ["MAX", "Maximum"] : ["SUM", "Sum"];
  const ours = services.map((service) => `service="${service}"`).join(" OR ");
  const search = `{${METRICS_NAMESPACE},service} MetricName="${metric}" (${ours})`;
  return new SearchExpression({
    expression: `${sum}(SEARCH('${search}', '${each}'))`,
    label: metric,
  });
}
