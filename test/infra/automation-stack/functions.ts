import { readFileSync } from "node:fs";
import { join } from "node:path";
import { Stack, Validations } from "aws-cdk-lib";
import { Match } from "aws-cdk-lib/assertions";
import { PolicyStatement, Role, ServicePrincipal } from "aws-cdk-lib/aws-iam";
import { AwsSolutionsChecks } from "cdk-nag";
import * as fc from "fast-check";
import { describe, expect, expectTypeOf, it, vi } from "vitest";
import { severityOf } from "../../../core/contracts/alarms.ts";
import { Group } from "../../../core/contracts/config/groups.ts";
import { LAMBDA_RUNTIME, SUPPORTED_UNTIL } from "../../../core/contracts/dates.ts";
import { CORE_FUNCTIONS, FUNCTIONS, type FunctionName } from "../../../core/contracts/functions.ts";
import { ENVIRONMENT, FLOW_NAMES, isServerFlow, METRICS } from "../../../core/contracts/names.ts";
import { TIMINGS } from "../../../core/contracts/util/time.ts";
import { ALARM_NAMES, type AlarmName, alarmsOf } from "../../../infra/constructs/alarm-table.ts";
import type { AlarmChoice } from "../../../infra/constructs/alarms.ts";
import type { EventDrivenFunctionProps } from "../../../infra/constructs/event-driven-function.ts";
import { readEnvironment } from "../../../lambdas/runtime/compose.ts";
import { observe } from "../../../lambdas/runtime/handler.ts";
import { drover } from "../../cli/in-process.ts";
import { startCliWorld } from "../../helpers/cli.ts";
import { REPOSITORY, sampleConfig } from "../../helpers/samples.ts";
import { EXAMPLES } from "./examples.ts";
import {
  allowedWith,
  app,
  arnOf,
  assembly,
  config,
  idOf,
  logicalId,
  newApp,
  synthesize,
  synthesizeQuiet,
  template,
} from "./sample-stack.ts";

const functions = Object.values(template.findResources("AWS::Lambda::Function")).map(
  ({ Properties }) => Properties,
);

describe.each(CORE_FUNCTIONS)("the function %s", (name) => {
  const [lambda] = functions.filter(({ FunctionName }) => FunctionName === `drover-${name}`);
  const variables = lambda?.Environment.Variables;

  it("runs on Node 26, ARM, as long as the timings say, and may send itself ticks", () => {
    expect(lambda).toMatchObject({
      Runtime: "nodejs26.x",
      Architectures: ["arm64"],
      Timeout: TIMINGS.functionTimeoutSeconds,
      MemorySize: 512,
      // Lambda's loop detection would end a chain of ticks.
      RecursiveLoop: "Allow",
    });
  });

  it("runs in the private subnets, unless all that it calls is on the Internet", () => {
    const subnets = name === "notify" ? undefined : config.vpc?.privateSubnetIds;
    expect(lambda?.VpcConfig?.SubnetIds).toEqual(subnets);
  });

  it("gets only the contract's environment variables and the operator's variables", () => {
    const { deadLetters, serversService: _forServers, ...shared } = ENVIRONMENT;
    const own = [...Object.values(shared), "POWERTOOLS_SERVICE_NAME"];
    if (name === "run-runbook") own.push(deadLetters);
    const operators = Object.keys(config.functions.environment);
    expect(Object.keys(variables).sort()).toEqual([...own, ...operators].sort());
    expect(variables[ENVIRONMENT.table]).toEqual({
      Ref: logicalId(template, "AWS::DynamoDB::Table"),
    });
    expect(variables[ENVIRONMENT.queueUrl]).toEqual({
      Ref: logicalId(template, "AWS::SQS::Queue", `${idOf(name)}WorkQueue`),
    });
    expect(variables[ENVIRONMENT.bus]).toEqual({
      Ref: logicalId(template, "AWS::Events::EventBus"),
    });
  });

  it("gets the queue URLs of only those flows to which the function sends hints", () => {
    const flows = FUNCTIONS[name].hintsTo.filter((flow) => !isServerFlow(flow));
    const urls = flows.map((flow) => [flow, `https://${flow}`] as const);
    const queues = Object.fromEntries(
      urls.map(([flow, url]) => [
        logicalId(template, "AWS::SQS::Queue", `${idOf(flow)}WorkQueue`),
        url,
      ]),
    );
    expect(JSON.parse(resolved(variables[ENVIRONMENT.hintQueues], queues))).toEqual(
      Object.fromEntries(urls),
    );
  });

  it("reads back the configuration that was deployed beside its code", () => {
    const code = lambda?.Code.S3Key.replace(".zip", "");
    const environment = readEnvironment({
      ...variables,
      [ENVIRONMENT.table]: "nodes",
      [ENVIRONMENT.bus]: "drover",
      [ENVIRONMENT.hintQueues]: "{}",
      [ENVIRONMENT.deadLetters]: "{}",
      [ENVIRONMENT.queueUrl]: "https://sqs.eu-central-1.amazonaws.com/123456789012/work",
      LAMBDA_TASK_ROOT: join(assembly.directory, `asset.${code}`),
    });
    expect(environment.config).toEqual(config);
  });
});

describe("the functions", () => {
  it("open connections to the servers' ports in the VPC and to HTTPS, and accept none", () => {
    const [group] = Object.values(template.findResources("AWS::EC2::SecurityGroup"));
    const { SecurityGroupEgress: egress, SecurityGroupIngress: ingress } = group?.Properties ?? {};
    expect(
      egress.map((rule: Record<string, unknown>) => [rule.CidrIp, rule.FromPort, rule.Description]),
    ).toEqual([
      ["10.0.0.0/16", 4646, "Nomad"],
      ["10.0.0.0/16", 8501, "Consul, Consul agents"],
      ["10.0.0.0/16", 8200, "Vault"],
      ["0.0.0.0/0", 443, "AWS APIs"],
    ]);
    expect(ingress).toBeUndefined();
  });

  it("are let in by the servers' security groups that the configuration names", () => {
    const opened = template.findResources("AWS::EC2::SecurityGroupIngress");
    expect(
      Object.values(opened).map(({ Properties }) => [Properties.GroupId, Properties.FromPort]),
    ).toEqual([4646, 8501, 8200].map((port) => ["sg-0a1b2c3d4e5f60718", port]));
  });

  it("need one rule for servers that share a port", async () => {
    const consul = { ...config.consul, address: "https://consul.example.internal:4646" };
    const { template: shared } = await synthesizeQuiet({ ...config, consul } as typeof config);
    const [group] = Object.values(shared.findResources("AWS::EC2::SecurityGroup"));
    const egress: Record<string, unknown>[] = group?.Properties.SecurityGroupEgress;
    expect(egress.map(({ FromPort, Description }) => [FromPort, Description])).toContainEqual([
      4646,
      "Nomad, Consul",
    ]);
  });

  it("keep their logs as long as configured", () => {
    template.resourceCountIs("AWS::Logs::LogGroup", CORE_FUNCTIONS.length);
    template.allResourcesProperties("AWS::Logs::LogGroup", { RetentionInDays: 30 });
  });
});

describe.each(CORE_FUNCTIONS)("the queue of %s", (name) => {
  const workQueue = `${idOf(name)}WorkQueue`;
  const deadLetters = `${idOf(name)}WorkDeadLetters`;

  it("hides a message longer than the lease, and the lease is longer than the function lives", () => {
    expect(TIMINGS.leaseSeconds).toBeGreaterThan(TIMINGS.functionTimeoutSeconds);
    expect(TIMINGS.visibilityTimeoutSeconds).toBeGreaterThan(TIMINGS.leaseSeconds);
    template.hasResourceProperties("AWS::SQS::Queue", {
      VisibilityTimeout: TIMINGS.visibilityTimeoutSeconds,
      RedrivePolicy: {
        deadLetterTargetArn: arnOf(template, "AWS::SQS::Queue", deadLetters),
        maxReceiveCount: TIMINGS.maxReceiveCount,
      },
    });
    const id = logicalId(template, "AWS::SQS::Queue", deadLetters);
    const queue = template.findResources("AWS::SQS::Queue")[id];
    expect(queue?.Properties.MessageRetentionPeriod).toBe(14 * 86_400);
  });

  it("feeds the function in batches whose messages fail one by one", () => {
    template.hasResourceProperties("AWS::Lambda::EventSourceMapping", {
      EventSourceArn: arnOf(template, "AWS::SQS::Queue", workQueue),
      // What is told together takes few writes.
      BatchSize: name === "notify" ? 1_000 : TIMINGS.batchSize,
      FunctionResponseTypes: ["ReportBatchItemFailures"],
      ScalingConfig: {
        MaximumConcurrency: /^(heal-node|sweep|scale-pools|rotate-tokens|run-runbook|notify)$/.test(
          name,
        )
          ? 2
          : 9,
      },
    });
  });
});

it("all queues are encrypted and take TLS only", () => {
  template.allResourcesProperties("AWS::SQS::Queue", { SqsManagedSseEnabled: true });
  const tlsOnly = { Action: "sqs:*", Condition: { Bool: { "aws:SecureTransport": "false" } } };
  template.allResourcesProperties("AWS::SQS::QueuePolicy", {
    PolicyDocument: {
      Statement: Match.arrayWith([Match.objectLike({ Effect: "Deny", ...tlsOnly })]),
    },
  });
});

/** A string of the template, with what it refers to put in. */
function resolved(value: unknown, references: Readonly<Record<string, string>>): string {
  if (typeof value === "string") return value;
  const { "Fn::Join": [separator, parts] = ["", []] } = value as {
    "Fn::Join"?: [string, (string | { Ref: string })[]];
  };
  return parts
    .map((part) => (typeof part === "string" ? part : references[part.Ref]))
    .join(separator);
}

const alarms = Object.values(template.findResources("AWS::CloudWatch::Alarm")).map(
  ({ Properties }) => Properties,
);
const namesOf = (name: FunctionName) =>
  alarms
    .map(({ AlarmName }) => AlarmName)
    .filter((alarm) => alarm.startsWith(`drover-${name}-`))
    .sort();
const runbook = readFileSync(join(REPOSITORY, "docs/alarms.md"), "utf8");
const headings = [...runbook.matchAll(/^## (.+)$/gm)].map(([, heading]) => heading);

describe("alarms that are on", () => {
  it.each(CORE_FUNCTIONS)("are those of the table for %s", (name) => {
    const expected = alarmsOf(name, config).map((alarm) => `drover-${name}-${alarm}`);
    expect(namesOf(name)).toEqual(expected.sort());
  });

  it("belong to the functions whose metrics they watch", () => {
    const functionsWith = (alarm: AlarmName) =>
      CORE_FUNCTIONS.filter((name) => namesOf(name).includes(`drover-${name}-${alarm}`));
    expect(functionsWith("drain-deadline-passed")).toEqual(["drain-client"]);
    expect(functionsWith("join-breaker-open")).toEqual(["join-client"]);
    expect(functionsWith("nomad-unavailable")).toEqual(FLOW_NAMES);
    expect(functionsWith("work-held-off")).toEqual([...FLOW_NAMES, "scale-pools", "run-runbook"]);
    expect(functionsWith("heal-breaker-open")).toEqual(["drain-client", "heal-node"]);
    expect(functionsWith("sweep-source-unread")).toEqual(["sweep"]);
    expect(functionsWith("dlq-not-empty")).toEqual(CORE_FUNCTIONS);
  });

  it.each(ALARM_NAMES)("%s links to its heading in the runbook", (name) => {
    const url = config.alarms.runbookUrl;
    const described = alarms.filter(({ AlarmDescription }) =>
      AlarmDescription.endsWith(` What to do: ${url}#${name}`),
    );
    expect(described).toHaveLength(
      CORE_FUNCTIONS.filter((each) => alarmsOf(each, config).includes(name)).length,
    );
    expect(headings).toContain(name);
  });

  it("name commands that work", async () => {
    const commands = alarms.map(({ AlarmDescription: text }) =>
      [...text.matchAll(/"([^"]+)"/g)].map(([, command]) => command),
    );
    for (const named of commands) expect(named).not.toEqual([]);
    const world = await startCliWorld();
    const environment = {
      ...world.environment,
      [ENVIRONMENT.configFile]: join(REPOSITORY, "examples/drover.yaml"),
    };
    for (const command of new Set(commands.flat())) {
      const [program, ...args] = command.split(" ");
      if (program !== "drover") continue;
      expect(await drover(args, environment), command).toMatchObject({ stderr: "" });
    }
    await world.stop();
  });

  it.each(ALARM_NAMES)("%s has the same severity in the manual and in its description", (name) => {
    const severity = severityOf(name);
    expect(runbook).toContain(`## ${name}\n\nSeverity: ${severity}.\n`);
    for (const { AlarmDescription: text } of alarms)
      if (text.endsWith(`#${name}`)) expect(text).toMatch(new RegExp(`^${severity}\\. `, "i"));
  });

  it("notify the configured topic on ALARM and OK, and urgent alarms also notify the urgent topic", () => {
    const { topicArn, urgentTopicArn } = config.alarms;
    for (const { AlarmDescription, AlarmActions, OKActions } of alarms) {
      const topics = /^Urgent/.test(AlarmDescription) ? [topicArn, urgentTopicArn] : [topicArn];
      expect([AlarmActions, OKActions]).toEqual([topics, topics]);
    }
  });

  it("wake somebody for an outage of Nomad, and nobody for old software", () => {
    const waking = alarms
      .filter(({ AlarmActions }) => AlarmActions.includes(config.alarms.urgentTopicArn))
      .map(({ AlarmName }) => AlarmName);
    expect(waking).toContain("drover-drain-client-nomad-unavailable");
    expect(waking).toContain("drover-sweep-sweep-source-unread");
    expect(waking).toContain("drover-heal-node-repair-blocked");
    expect(waking.join()).not.toMatch(/too-old|patching/);
  });

  it("keep their state without data if they are the sweep's, and about a lasting fault", () => {
    const kept = alarms.filter(({ TreatMissingData }) => TreatMissingData === "ignore");
    expect(kept.map(({ AlarmName }) => AlarmName.replace("drover-sweep-", "")).sort()).toEqual([
      ...["group-short", "group-unmanaged", "launches-failing", "node-left-pool", "node-mismatch"],
      ...["raft-voter-without-instance", "service-down", "software-too-old"],
    ]);
  });

  it("otherwise take silence for health, but for that of the sweep and of the look at rotations", () => {
    const bySilence = alarms.filter(
      ({ TreatMissingData }) => !["notBreaching", "ignore"].includes(TreatMissingData),
    );
    const missing = {
      TreatMissingData: "breaching",
      Statistic: "SampleCount",
      ComparisonOperator: "LessThanThreshold",
      Threshold: 1,
      Period: 60,
    };
    const [sweep, look] = ["sweep-sweep-not-running", "rotate-tokens-rotation-look-not-running"];
    const metric = { MetricName: METRICS.rotationLookSeconds };
    expect(bySilence).toMatchObject([
      { AlarmName: `drover-${sweep}`, ...missing, EvaluationPeriods: 5 },
      { AlarmName: `drover-${look}`, ...missing, EvaluationPeriods: 15, ...metric },
    ]);
  });

  it.each([
    ["credential-expiring", 10, 1],
    ["replaced-credential-still-used", 10, 1],
    ["rotation-unwatched", 35, 6],
  ])(
    "%s stays on from one look at rotations to the next",
    (name, EvaluationPeriods, DatapointsToAlarm) => {
      const found = alarms.filter(({ AlarmName }) => AlarmName === `drover-rotate-tokens-${name}`);
      expect(found).toMatchObject([
        { Period: 60, Threshold: 1, EvaluationPeriods, DatapointsToAlarm },
      ]);
    },
  );

  it.each(CORE_FUNCTIONS)("watch the dead letters of %s, not its queue", (name) => {
    const dlq = logicalId(template, "AWS::SQS::Queue", `${idOf(name)}WorkDeadLetters`);
    const watching = alarms.filter(({ AlarmName }) => AlarmName === `drover-${name}-dlq-not-empty`);
    expect(watching).toMatchObject([
      {
        MetricName: "ApproximateNumberOfMessagesVisible",
        Dimensions: [{ Name: "QueueName", Value: { "Fn::GetAtt": [dlq, "QueueName"] } }],
        Threshold: 1,
      },
    ]);
  });
});

describe("alarms on Drover's own metrics", () => {
  const own = alarms.filter(({ Namespace }) => !Namespace.startsWith("AWS/"));
  const metricNames: readonly string[] = Object.values(METRICS);

  it.each(own.map(({ AlarmName, ...alarm }) => [AlarmName, alarm] as const))(
    "%s watches what its function writes, under the same namespace and dimensions",
    (alarmName, alarm) => {
      const [lambda] = functions.filter(({ FunctionName }) =>
        alarmName.startsWith(`${FunctionName}-`),
      );
      const written = writtenBy(lambda?.Environment.Variables.POWERTOOLS_SERVICE_NAME);
      const directive = written._aws.CloudWatchMetrics[0];
      const [dimensions] = directive?.Dimensions ?? [];
      expect(alarm.Namespace).toBe(directive?.Namespace);
      expect(metricNames).toContain(alarm.MetricName);
      expect(alarm.Dimensions).toEqual(
        dimensions?.map((dimension) => ({ Name: dimension, Value: written[dimension] })),
      );
    },
  );
});

describe("the dashboard", () => {
  const [dashboard] = Object.values(template.findResources("AWS::CloudWatch::Dashboard"));
  const made = Object.entries(template.findResources("AWS::Lambda::Function"));
  const functionNames = Object.fromEntries(
    made.map(([id, each]) => [id, each.Properties.FunctionName]),
  );
  const { DashboardName, DashboardBody } = dashboard?.Properties ?? {};
  const { widgets } = JSON.parse(resolved(DashboardBody, functionNames));
  const lists = widgets.slice(0, Math.ceil(alarms.length / 100));
  const graphs = widgets.slice(lists.length);

  it("is called like the deployment, and begins with all alarms, in lists as long as CloudWatch takes", () => {
    expect(DashboardName).toBe(config.name);
    for (const list of lists) {
      expect(list).toMatchObject({ type: "alarm", properties: { states: ["ALARM"] } });
      expect(list.properties.alarms.length).toBeLessThanOrEqual(100);
    }
    expect(lists.flatMap(({ properties }) => properties.alarms)).toHaveLength(alarms.length);
  });

  it.each(Object.values(METRICS))("shows %s of this deployment's functions once", (metric) => {
    const lines: { label?: string; expression?: string }[] = graphs.flatMap(
      (graph: { properties: { metrics: unknown[][] } }) => graph.properties.metrics.flat(),
    );
    const [line, ...others] = lines.filter(({ label }) => label === metric);
    expect(others).toEqual([]);
    expect(line?.expression).toContain(
      `SEARCH('{Drover,service} MetricName="${metric}" (service="`,
    );
    for (const name of CORE_FUNCTIONS) expect(line?.expression).toContain(`"drover-${name}"`);
  });
});

/** A metric as a function of that service name writes it. */
function writtenBy(serviceName: string) {
  vi.stubEnv("POWERTOOLS_SERVICE_NAME", serviceName);
  const { metrics, powertoolsMetrics } = observe();
  vi.unstubAllEnvs();
  metrics.count(METRICS.awsRefused);
  const written = powertoolsMetrics.serializeMetrics();
  powertoolsMetrics.clearMetrics();
  return written;
}

it("existing-clusters.md says how much of the account's concurrency they need", () => {
  const mappings = template.findResources("AWS::Lambda::EventSourceMapping");
  const most = Object.values(mappings).reduce(
    (sum, { Properties }) => sum + Properties.ScalingConfig.MaximumConcurrency,
    0,
  );
  const page = readFileSync(join(REPOSITORY, "docs/reference/existing-clusters.md"), "utf8");
  expect(page).toContain(`Drover runs up to ${most} function instances at once`);
});

it("alarms are off only for a reason, which stands in the template", async () => {
  expectTypeOf<Omit<EventDrivenFunctionProps, "alarms">>().not.toExtend<EventDrivenFunctionProps>();
  expectTypeOf<{ off: true }>().not.toExtend<AlarmChoice>();
  const because = "This is a trial beside a test cluster.";
  const { template: quiet } = await synthesize({ ...config, alarms: { off: true, because } });
  quiet.resourceCountIs("AWS::CloudWatch::Alarm", 0);
  quiet.resourceCountIs("AWS::CloudWatch::Dashboard", 1);
  expect(quiet.toJSON().Metadata).toEqual(
    Object.fromEntries(CORE_FUNCTIONS.map((name) => [`AlarmsOff-${name}`, because])),
  );
});

describe("cdk-nag", () => {
  it("finds nothing in either sample", () => {
    expect(assembly.stacks.map(({ stackName }) => stackName)).toEqual(["drover-automation"]);
    expect(EXAMPLES.attach.assembly.stacks).toHaveLength(1);
  });

  it("finds nothing whatever the groups are called, and each may be changed by its name", async () => {
    // AWS takes all of ASCII but colons; the configuration refuses what means something else in a policy.
    const anyName = fc
      .string({ unit: "binary-ascii", minLength: 1, maxLength: 60 })
      .map((name) => name.replace(/[^ -~]|[:*?$]/g, "-"));
    const names = new Set([
      "nomad clients",
      "(a",
      "a]",
      ...(await fc.sample(anyName, { seed: 1, numRuns: 100 })),
    ]);
    const groups = [...names].map((name) => Group.parse({ name }));
    const { template } = await synthesize({ ...sampleConfig("attach"), groups });
    const may = allowedWith(template, "drain-client", "autoscaling:SetInstanceHealth");
    const arns = may.flatMap(([, resources]) => resources).map(String);
    const named = arns.map((arn) => arn.split("GroupName/")[1]);
    expect(new Set(named)).toEqual(names);
  });

  it("gets a full sentence as the reason for every suppression", () => {
    const reasons = app.node
      .findAll()
      .flatMap(({ node }) => node.metadata)
      .filter(({ type }) => type === Validations.ACKNOWLEDGED_RULES_METADATA_KEY)
      .flatMap(({ data }) => Object.values(data as Record<string, string>));
    expect(reasons.length).toBeGreaterThan(3);
    for (const reason of reasons) expect(reason).toMatch(/^[A-Z].{40,}\.$/);
  });

  it("fails the synthesis on a finding", () => {
    const tooWide = newApp();
    const stack = new Stack(tooWide, "TooWide");
    const role = new Role(stack, "Role", {
      assumedBy: new ServicePrincipal("lambda.amazonaws.com"),
    });
    role.addToPolicy(new PolicyStatement({ actions: ["s3:*"], resources: ["*"] }));
    Validations.of(tooWide).addPlugins(new AwsSolutionsChecks(tooWide));
    expect(() => tooWide.synth()).toThrow(/AwsSolutions-IAM5\[Action::s3:\*\]/);
  });
});

it("the functions' runtime has a recorded end of support", () => {
  const runtimes = Object.values(template.findResources("AWS::Lambda::Function"));
  const names = runtimes.map(({ Properties }) => `Lambda's runtime ${Properties.Runtime}`);
  expect(Object.keys(SUPPORTED_UNTIL)).toEqual(expect.arrayContaining([...new Set(names)]));
  expect(names).toContain(`Lambda's runtime ${LAMBDA_RUNTIME}`);
});

it("without notifications, notify may publish only to a second topic with the alarms' addresses", async () => {
  const emails = ["operations@shop.test"];
  const { template: stack } = await synthesize({
    ...config,
    notifications: undefined,
    alarms: { emails },
  });
  const topic = logicalId(stack, "AWS::SNS::Topic", "NotificationTopic");
  stack.hasResourceProperties("AWS::SNS::Subscription", {
    Endpoint: emails[0],
    TopicArn: { Ref: topic },
  });
  const { TopicName } = stack.toJSON().Resources[topic].Properties;
  const policies = JSON.stringify(allowedWith(stack, "notify", "sns:Publish"));
  expect(policies.match(/:sns:[^"]+/g)).toEqual([
    `:sns:${config.region}:${config.account}:${TopicName}`,
  ]);
});
