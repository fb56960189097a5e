import { describe, expect, it } from "vitest";
import { EVENTS, type EventKind } from "../../../core/contracts/events/events.ts";
import { parseMessage } from "../../../core/contracts/events/messages.ts";
import {
  queueRules,
  replayEntry,
  UNKNOWN_REPLAYS_GO_TO,
} from "../../../core/contracts/events/replay.ts";
import { parseRunbookRequest } from "../../../core/contracts/events/runbooks.ts";
import { CORE_FUNCTIONS, type FunctionName } from "../../../core/contracts/functions.ts";
import { TABLE } from "../../../core/contracts/stored/table.ts";
import { checkPattern, matches } from "../../../local/aws/event-bridge.ts";
import { FIXTURE_EVENTS, fixtureNames, sampleEvent, TABLE_SAMPLES } from "../../helpers/samples.ts";
import { arnOf, config, idOf, logicalId, synthesizeQuiet, template } from "./sample-stack.ts";

const allRules = Object.values(template.findResources("AWS::Events::Rule")).map(
  ({ Properties }) => Properties,
);
const withPattern = allRules.filter(({ EventPattern }) => EventPattern);
const isTrigger = ({ Description }: { Description: string }) =>
  Description.includes("starts the runbook");
/** Those of the table of events, without what operators have configured. */
const rules = withPattern.filter((rule) => !isTrigger(rule));
const onDefaultBus = rules.filter(({ EventBusName }) => !EventBusName);
const onOwnBus = rules.filter(({ EventBusName }) => EventBusName);

/** What is replayed and understood by nobody. */
const ELSE = "anything-else";

/** Which of the rules an event starts something through. */
function started(among: typeof rules, event: unknown): string[] {
  return among
    .filter(({ EventPattern }) => {
      checkPattern(EventPattern);
      return matches(EventPattern, event);
    })
    .map(({ Description }) => Description);
}

/** An event as it arrives on Drover's bus when somebody puts it there for replay. */
function replayed(event: unknown) {
  const entry = replayEntry(event, "drover");
  return {
    source: entry.Source,
    "detail-type": entry.DetailType,
    detail: JSON.parse(entry.Detail),
  };
}

const terminate = sampleEvent("terminate-lifecycle-action");
const launch = sampleEvent("launch-lifecycle-action");

const announced = TABLE_SAMPLES.find(({ kind }) => kind === "node-announcement")?.event;

describe("the rules", () => {
  it("are those of the table of events, each on its bus", () => {
    const expected = CORE_FUNCTIONS.flatMap(queueRules);
    const found = rules.map(({ Description, EventPattern, EventBusName }) => ({
      description: Description,
      pattern: EventPattern,
      bus: EventBusName && "drover",
    }));
    expect(found).toHaveLength(expected.length);
    expect(found).toEqual(
      expect.arrayContaining(
        expected.map(({ description, pattern, bus }) => ({ description, pattern, bus })),
      ),
    );
  });

  it("lead to the queue of what they start and to its dead letters", () => {
    const bus = { Ref: logicalId(template, "AWS::Events::EventBus") };
    for (const rule of rules) {
      const { State, Targets, Description, EventBusName } = rule;
      expect([undefined, bus]).toContainEqual(EventBusName);
      const [, started = ""] = / starts (.+)$/.exec(Description) ?? [];
      const [name = started] = CORE_FUNCTIONS.filter((each) => each === started);
      const id = idOf(name as FunctionName);
      expect(State).toBe("ENABLED");
      expect(Targets).toEqual([
        expect.objectContaining({
          Arn: arnOf(template, "AWS::SQS::Queue", `${id}WorkQueue`),
          DeadLetterConfig: { Arn: arnOf(template, "AWS::SQS::Queue", `${id}WorkDeadLetters`) },
        }),
      ]);
    }
  });

  it.each([
    ["Sweep", "rate(1 minute)", 60],
    ["ScalePools", "rate(1 minute)", 60],
    ["RotateTokens", "rate(5 minutes)", 300],
    ["RunRunbook", "rate(5 minutes)", 300],
  ])("start %s at a %s, and drop what could not be delivered before the next", (id, rate, age) => {
    const byTime = allRules.filter(({ ScheduleExpression = "" }) =>
      /minute/.test(ScheduleExpression),
    );
    expect(byTime).toHaveLength(4);
    const Arn = arnOf(template, "AWS::SQS::Queue", `${id}WorkQueue`);
    const target = { Arn, Id: expect.any(String), RetryPolicy: { MaximumEventAgeInSeconds: age } };
    expect(byTime).toContainEqual(
      expect.objectContaining({ ScheduleExpression: rate, State: "ENABLED", Targets: [target] }),
    );
  });
});

it("a configured event becomes the message that asks for its runbook", () => {
  const [trigger] = config.runbooks?.on ?? [];
  const [rule, ...others] = withPattern.filter(isTrigger);
  expect(others).toEqual([]);
  expect(rule?.EventBusName).toBeUndefined();
  expect(rule?.EventPattern).toEqual(trigger?.pattern);
  const [{ Arn, InputTransformer }] = rule?.Targets ?? [];
  expect(Arn).toEqual(arnOf(template, "AWS::SQS::Queue", "RunRunbookWorkQueue"));
  const { InputPathsMap: paths, InputTemplate: text } = InputTransformer;
  const alarm = sampleEvent("alarm-status-check-system");
  const instance = "$.detail.configuration.metrics[0].metricStat.metric.dimensions.InstanceId";
  const read = (path: string) =>
    path === instance ? "i-0123456789abcdef0" : String(alarm[path.slice("$.".length)]);
  // EventBridge adds quotes where the template has none around a variable.
  const isInText = (place: number) => text.slice(0, place).split('"').length % 2 === 0;
  const filled = text.replaceAll(/<([\w-]+)>/g, (_all: string, key: string, place: number) =>
    isInText(place) ? read(paths[key]) : JSON.stringify(read(paths[key])),
  );
  const message = parseMessage(filled);
  expect(message).toMatchObject({
    kind: "runbook",
    event: { "detail-type": "Replace Nodes", detail: { nodes: ["i-0123456789abcdef0"] } },
  });
  const { detail } = (message as { event: { detail: object } }).event;
  expect(parseRunbookRequest("Replace Nodes", detail)).toMatchObject({
    asked: { id: `disk-full:${alarm.id}` },
  });
});

describe("what an event starts", () => {
  it("is known of every documented event", () => {
    expect(FIXTURE_EVENTS.map(({ name }) => name).sort()).toEqual(fixtureNames().sort());
  });

  it.each(TABLE_SAMPLES)("$kind, by its sample: $starts, from one bus", ({ kind, bus, event }) => {
    expect(started(rules, event)).toEqual([live(kind)]);
    expect(started(bus ? onOwnBus : onDefaultBus, event)).toEqual([live(kind)]);
  });

  it.each(FIXTURE_EVENTS.map(({ name, trigger }) => [name, trigger] as const))(
    "%s: what the trigger %s says, and nothing else",
    (name, trigger) => {
      expect(started(rules, sampleEvent(name))).toEqual(trigger ? [live(trigger)] : []);
      expect(started(onOwnBus, sampleEvent(name))).toEqual([]);
    },
  );

  it.each(FIXTURE_EVENTS.map((each) => [each.name, each] as const))(
    "%s, replayed: one function, which says if it means nothing to it",
    (name, { trigger, resembles }) => {
      const expected = live(trigger ?? resembles ?? ELSE).replace(" ", ", replayed, ");
      expect(started(rules, replayed(sampleEvent(name)))).toEqual([expected]);
      expect(started(onDefaultBus, replayed(sampleEvent(name)))).toEqual([]);
    },
  );

  const others = [
    ["another source that says the same", { ...terminate, source: "my.autoscaling" }],
    ["a type of one source from another", { ...terminate, source: "aws.ec2" }],
    ["an event without a source", { ...terminate, source: undefined }],
    ["an event without a type", { ...terminate, "detail-type": undefined }],
    ["an empty event", {}],
    ["no event at all", null],
  ] as const;
  it.each(others)("%s: nothing; and replayed, a word that nobody knows it", (_what, event) => {
    expect(started(rules, event)).toEqual([]);
    expect(started(rules, replayed(event))).toEqual([live(ELSE).replace(" ", ", replayed, ")]);
  });

  it("one of a known kind without detail, replayed: the function that says what is wrong", () => {
    const event = { ...sampleEvent("state-change-running"), detail: {} };
    const expected = live("instance-ends").replace(" ", ", replayed, ");
    expect(started(rules, replayed(event))).toEqual([expected]);
  });

  it("a terminate event of another transition: nothing", () => {
    expect(started(rules, { ...terminate, detail: launch.detail })).toEqual([]);
  });

  it("an operation's outcome: only the function that sends notifications", () => {
    const outcome = { ...announced, source: "drover.outcome", "detail-type": "Outcome" };
    expect(started(rules, outcome)).toEqual([live("news")]);
  });
});

/** The description of the rule for a kind of event. */
function live(kind: EventKind | typeof ELSE): string {
  return `${kind} starts ${kind === ELSE ? UNKNOWN_REPLAYS_GO_TO : EVENTS[kind].starts}`;
}

describe("the table", () => {
  it("has the contract's keys and indexes", () => {
    template.hasResourceProperties("AWS::DynamoDB::Table", {
      KeySchema: [
        { AttributeName: TABLE.partitionKey, KeyType: "HASH" },
        { AttributeName: TABLE.sortKey, KeyType: "RANGE" },
      ],
      GlobalSecondaryIndexes: [
        {
          IndexName: TABLE.unfinishedIndex,
          KeySchema: [
            { AttributeName: TABLE.unfinishedPartitionKey, KeyType: "HASH" },
            { AttributeName: TABLE.unfinishedSortKey, KeyType: "RANGE" },
          ],
          Projection: { ProjectionType: "KEYS_ONLY" },
        },
        {
          IndexName: TABLE.overdueIndex,
          KeySchema: [
            { AttributeName: TABLE.unfinishedPartitionKey, KeyType: "HASH" },
            { AttributeName: TABLE.overdueSortKey, KeyType: "RANGE" },
          ],
          Projection: { ProjectionType: "INCLUDE", NonKeyAttributes: ["nodeId", "flow", "tick"] },
        },
      ],
    });
  });

  it("can be restored, is encrypted, drops what has expired, costs nothing idle, and survives the stack", () => {
    template.hasResourceProperties("AWS::DynamoDB::Table", {
      PointInTimeRecoverySpecification: { PointInTimeRecoveryEnabled: true },
      SSESpecification: { SSEEnabled: true },
      TimeToLiveSpecification: { AttributeName: TABLE.expiresAt, Enabled: true },
      BillingMode: "PAY_PER_REQUEST",
    });
    template.hasResource("AWS::DynamoDB::Table", {
      Properties: { DeletionProtectionEnabled: true },
      DeletionPolicy: "Retain",
      UpdateReplacePolicy: "Retain",
    });
  });
});

describe("Drover's bus", () => {
  const operator = "arn:aws:iam::123456789012:role/operator";
  const otherAccount = "arn:aws:iam::999999999999:root";

  it("lets the listed principals put what starts something, and nobody else but the functions anything", async () => {
    const roles = CORE_FUNCTIONS.map((name) => arnOf(template, "AWS::IAM::Role", idOf(name)));
    const principals = [operator, otherAccount];
    const { template: changed } = await synthesizeQuiet({ ...config, replay: { principals } });
    const policies = Object.values(changed.findResources("AWS::Events::EventBusPolicy"));
    expect(policies.map(({ Properties }) => Properties.Statement)).toEqual([
      {
        Sid: "drover-AllowListed",
        Effect: "Allow",
        Action: "events:PutEvents",
        Principal: { AWS: [operator, otherAccount] },
        Resource: arnOf(template, "AWS::Events::EventBus"),
        Condition: {
          StringEquals: { "events:source": ["drover.replay", "drover.node", "drover.rotation"] },
        },
      },
      {
        Sid: "drover-DenyOthers",
        Effect: "Deny",
        Action: "events:PutEvents",
        Principal: { AWS: "*" },
        Resource: arnOf(template, "AWS::Events::EventBus"),
        Condition: {
          "ForAnyValue:StringNotEquals": { "events:source": "drover.runbook" },
          StringNotEquals: { "aws:PrincipalAccount": ["999999999999"] },
          ArnNotEquals: { "aws:PrincipalArn": [operator, ...roles] },
        },
      },
      {
        Sid: "drover-DenyForgedOutcomes",
        Effect: "Deny",
        Action: "events:PutEvents",
        Principal: { AWS: "*" },
        Resource: arnOf(template, "AWS::Events::EventBus"),
        Condition: {
          "ForAnyValue:StringEquals": { "events:source": "drover.outcome" },
          ArnNotEquals: { "aws:PrincipalArn": roles },
        },
      },
      expect.objectContaining({ Sid: "drover-AllowRunbooks" }),
      expect.objectContaining({ Sid: "drover-DenyOtherRunbooks" }),
    ]);
  });

  it("takes events from nobody but the functions without a list", async () => {
    const { template: closed } = await synthesizeQuiet({ ...config, replay: { principals: [] } });
    const policies = Object.values(closed.findResources("AWS::Events::EventBusPolicy"));
    const [policy, ...more] = policies.filter(
      ({ Properties }) => !/Runbooks|ForgedOutcomes/.test(Properties.StatementId),
    );
    const roles = CORE_FUNCTIONS.map((name) => arnOf(closed, "AWS::IAM::Role", idOf(name)));
    expect(more).toEqual([]);
    expect(policy?.Properties.Statement).toMatchObject({
      Effect: "Deny",
      Condition: { ArnNotEquals: { "aws:PrincipalArn": roles } },
    });
  });

  const ofRunbooks = { "ForAnyValue:StringEquals": { "events:source": "drover.runbook" } };
  const ArnNotEquals = { "aws:PrincipalArn": [operator] };
  it.each([
    ["nobody start a runbook without a list", undefined, ofRunbooks],
    ["only those start one who are listed", [operator], { ...ofRunbooks, ArnNotEquals }],
  ])("lets %s", async (_who, principals, Condition) => {
    const runbooks = principals && { principals, maxNodes: 10, on: [] };
    const { template: other } = await synthesizeQuiet({ ...config, runbooks });
    const policies = Object.values(other.findResources("AWS::Events::EventBusPolicy"));
    const statements = policies.map(({ Properties }) => Properties.Statement);
    const Effect = "Deny";
    expect(statements).toContainEqual(expect.objectContaining({ Effect, Condition }));
    expect(statements.some(({ Sid }) => Sid === "drover-AllowRunbooks")).toBe(Boolean(principals));
  });
});

it("every name that two deployments could share has the deployment's in it", () => {
  const named =
    /^(Alarm|Alias|Bucket|Function|LogGroup|ManagedPolicy|Queue|Role|Table)?Name$|^StatementId$/;
  const names = Object.values<{ Type: string; Properties?: object }>(template.toJSON().Resources)
    // Its name is in the configuration.
    .filter(({ Type }) => Type !== "AWS::SecretsManager::Secret")
    .flatMap(({ Properties = {} }) => Object.entries(Properties))
    .flatMap(([property, value]) =>
      named.test(property) && typeof value === "string" ? [value] : [],
    );
  expect(names.length).toBeGreaterThan(50);
  expect(names.filter((name) => !/(^|[-/])drover($|-)/.test(name))).toEqual([]);
});

it("the stack's outputs name what operators and the CLI have to know, of each function", () => {
  const ofEach = ["QueueUrl", "DeadLetterQueueUrl", "DeadLetterQueueArn", "RoleArn"];
  const expected = CORE_FUNCTIONS.flatMap((name) => ofEach.map((what) => idOf(name) + what));
  const shared = [
    ...["TableName", "BusName", "SecurityGroupId", "IntroductionPolicyArn"],
    ...["RotatedParametersKeyArn", "RotatedSecretsKeyArn", "WrappedPolicyArn"],
  ];
  expect(Object.keys(template.toJSON().Outputs).sort()).toEqual([...expected, ...shared].sort());
});
