import { CfnResource, Duration, Lazy, Token, TokenComparison } from "aws-cdk-lib";
import {
  EventBus,
  EventField,
  type EventPattern,
  type IEventBus,
  type IRuleTarget,
  Rule,
  type RuleTargetConfig,
  RuleTargetInput,
  Schedule,
} from "aws-cdk-lib/aws-events";
import { LambdaFunction } from "aws-cdk-lib/aws-events-targets";
import {
  AccountPrincipal,
  AnyPrincipal,
  ArnPrincipal,
  Effect,
  Grant,
  Group,
  type IGrantable,
  PolicyStatement,
  type PolicyStatementProps,
  ServicePrincipal,
} from "aws-cdk-lib/aws-iam";
import type { IFunction } from "aws-cdk-lib/aws-lambda";
import { Queue, QueueEncryption } from "aws-cdk-lib/aws-sqs";
import { Construct } from "constructs";
import { ConfigError } from "../../core/contracts/config/index.ts";
import { type Trigger, triggeredMessage } from "../../core/contracts/config/runbooks.ts";
import { type BusStatement, busStatementId } from "../../core/contracts/events/bus-policy.ts";
import { EVENT_ENTRIES } from "../../core/contracts/events/events.ts";
import { queueRules } from "../../core/contracts/events/replay.ts";
import type { RunbookName } from "../../core/contracts/events/runbooks.ts";
import { FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import { OUTCOME_SOURCE, REPLAY_SOURCE, RUNBOOK_SOURCE } from "../../core/contracts/names.ts";
import { TIMINGS, timingsOf } from "../../core/contracts/util/time.ts";

/** The sources of the events that operators put on Drover's bus. Runbooks have principals of their own. */
const OWN_SOURCES = EVENT_ENTRIES.flatMap(([, { bus, source }]) =>
  bus && source !== RUNBOOK_SOURCE && source !== OUTCOME_SOURCE ? [source] : [],
);
/** The account can be a token. */
const ACCOUNT_ROOT = /^arn:[^:]+:iam::([^:]+):root$/;

/** Drover's own bus. It receives replayed events, announcements and requests, and Drover's outcomes. */
export class DroverBus extends EventBus {
  readonly #deployment: string;
  /** Who may start runbooks: ARNs, each with its account. */
  readonly #operators = new Map<string, string>();
  readonly #statements = new Map<BusStatement, PolicyStatement>();
  #lastStatement: CfnResource | undefined;

  constructor(scope: Construct, id: string, deployment: string) {
    super(scope, id, {
      eventBusName: deployment,
      description: "Drover: events to be worked on, and how work on a node ended",
    });
    this.#deployment = deployment;
  }

  /**
   * Lets only the listed principals put events that start a function, and nobody but Drover's functions its outcomes,
   * whatever other policies say.
   * @param principals ARNs; `arn:aws:iam::…:root` stands for a whole account.
   * @param functionRoles ARNs of the roles of Drover's functions, which put outcomes.
   */
  restrictTo(principals: readonly string[], functionRoles: readonly string[]): void {
    const accounts = principals.flatMap((arn) => ACCOUNT_ROOT.exec(arn)?.[1] ?? []);
    if (principals.length > 0) {
      this.#addStatement("AllowListed", {
        principals: principals.map((arn) => new ArnPrincipal(arn)),
        conditions: { StringEquals: { "events:source": [REPLAY_SOURCE, ...OWN_SOURCES] } },
      });
    }
    this.#addStatement("DenyOthers", {
      effect: Effect.DENY,
      principals: [new AnyPrincipal()],
      conditions: {
        // Who may start runbooks is another list.
        "ForAnyValue:StringNotEquals": { "events:source": RUNBOOK_SOURCE },
        ...(accounts.length > 0 && { StringNotEquals: { "aws:PrincipalAccount": accounts } }),
        ...isNoneOf(principals, functionRoles),
      },
    });
    // People believe what notify tells them.
    this.#addStatement("DenyForgedOutcomes", {
      effect: Effect.DENY,
      principals: [new AnyPrincipal()],
      conditions: {
        "ForAnyValue:StringEquals": { "events:source": OUTCOME_SOURCE },
        ...isNoneOf([], functionRoles),
      },
    });
  }

  /**
   * Lets only the listed principals start runbooks, as far as their own policies allow it.
   * @param principals ARNs, as for `restrictTo`. Empty: nobody.
   */
  restrictRunbooksTo(principals: readonly string[]): void {
    // A token, such as the ARN of a role of the app, hides its account.
    for (const arn of principals) this.#operators.set(arn, arn.split(":")[4] ?? this.env.account);
    this.#admitOperators();
  }

  /**
   * Adds somebody to those who may start runbooks, and gives them the permission.
   * @param runbooks empty: all.
   * @throws {ConfigError} unless the grantee is a role, a user or an account.
   */
  grantRunbooks(grantee: IGrantable, runbooks: readonly RunbookName[]): Grant {
    const principal = grantee.grantPrincipal;
    const { principalJson, conditions } = principal.policyFragment;
    const [named, ...others] = principalJson.AWS ?? [];
    const isOne = others.length === 0 && Object.keys(conditions).length === 0;
    if (!named || named === "*" || !isOne || principal instanceof Group) {
      throw new ConfigError(
        "grantRunbooks takes one role, user or account: the policy of the bus has to name its ARN",
      );
    }
    // The ARN of an account is a token, which would hide that it stands for all of its roles.
    const arn =
      principal instanceof AccountPrincipal
        ? `arn:${this.stack.partition}:iam::${principal.accountId}:root`
        : named;
    this.#operators.set(arn, principal.principalAccount ?? arn.split(":")[4] ?? this.env.account);
    this.#admitOperators();
    const only = runbooks.length > 0 && { "events:detail-type": [...runbooks] };
    return Grant.addToPrincipal({
      grantee,
      actions: ["events:PutEvents"],
      // By its name, so that the grantee's stack does not depend on this one, which depends on it.
      resourceArns: [
        this.stack.formatArn({
          service: "events",
          resource: "event-bus",
          resourceName: this.#deployment,
        }),
      ],
      conditions: { StringEquals: { "events:source": RUNBOOK_SOURCE, ...only } },
    });
  }

  #admitOperators(): void {
    const principals = [...this.#operators.keys()];
    const accounts = principals.flatMap((arn) => ACCOUNT_ROOT.exec(arn)?.[1] ?? []);
    const identities = principals.filter((arn) => !ACCOUNT_ROOT.test(arn));
    // Within an account, naming the role here would allow it every runbook, whatever its own policy says. A stack
    // without an account may turn out to be in that of the role.
    const named = [...this.#operators].map(([arn, account]) => {
      if (Token.compareStrings(account, this.env.account) === TokenComparison.DIFFERENT) return arn;
      return `arn:${/^arn:([^:]+)/.exec(arn)?.[1] ?? this.stack.partition}:iam::${account}:root`;
    });
    if (named.length > 0) {
      this.#addStatement("AllowRunbooks", {
        principals: [...new Set(named)].map((arn) => new ArnPrincipal(arn)),
        conditions: { StringEquals: { "events:source": RUNBOOK_SOURCE } },
      });
    }
    this.#addStatement("DenyOtherRunbooks", {
      effect: Effect.DENY,
      principals: [new AnyPrincipal()],
      conditions: {
        "ForAnyValue:StringEquals": { "events:source": RUNBOOK_SOURCE },
        ...(accounts.length > 0 && { StringNotEquals: { "aws:PrincipalAccount": accounts } }),
        ...(identities.length > 0 && { ArnNotEquals: { "aws:PrincipalArn": identities } }),
      },
    });
  }

  /** Replaces a statement that has the same id. */
  #addStatement(id: BusStatement, props: PolicyStatementProps): void {
    const sid = busStatementId(this.#deployment, id);
    const on = { actions: ["events:PutEvents"], resources: [this.eventBusArn] };
    const exists = this.#statements.has(id);
    this.#statements.set(id, new PolicyStatement({ sid, ...on, ...props }));
    if (exists) return;
    const statement = Lazy.any({ produce: () => this.#statements.get(id)?.toStatementJson() });
    // With CfnEventBusPolicy, cdk-nag reads a deprecated property, and each synthesis warns about it.
    const resource = new CfnResource(this, id, {
      type: "AWS::Events::EventBusPolicy",
      properties: { EventBusName: this.eventBusName, StatementId: sid, Statement: statement },
    });
    // They all change the bus's one policy, so one written in parallel could be lost.
    if (this.#lastStatement) resource.node.addDependency(this.#lastStatement);
    this.#lastStatement = resource;
  }
}

/** The condition that the caller is none of the listed identities and none of Drover's functions. */
function isNoneOf(principals: readonly string[], functionRoles: readonly string[]) {
  const identities = principals.filter((arn) => !ACCOUNT_ROOT.test(arn));
  return { ArnNotEquals: { "aws:PrincipalArn": [...identities, ...functionRoles] } };
}

/** A message keeps its age when it moves here from its queue. */
const DLQ_RETENTION = Duration.days(14);
const RETENTION = Duration.days(4);

/** A function's queue, and the dead-letter queue for messages that fail or can't be delivered. */
export class WorkQueue extends Construct {
  readonly queue: Queue;
  readonly deadLetterQueue: Queue;
  readonly #ruleArns: string[] = [];

  constructor(scope: Construct, id: string, name: FunctionName) {
    super(scope, id);
    this.deadLetterQueue = new Queue(this, "DeadLetters", {
      encryption: QueueEncryption.SQS_MANAGED,
      enforceSSL: true,
      retentionPeriod: DLQ_RETENTION,
    });
    this.queue = new Queue(this, "Queue", {
      encryption: QueueEncryption.SQS_MANAGED,
      enforceSSL: true,
      retentionPeriod: RETENTION,
      visibilityTimeout: Duration.seconds(timingsOf(name).visibilityTimeoutSeconds),
      deadLetterQueue: {
        queue: this.deadLetterQueue,
        maxReceiveCount: TIMINGS.maxReceiveCount,
      },
    });
    // The CDK's own target adds a statement for each rule, and a queue's policy takes only 20 of them and 8 KB.
    for (const queue of [this.queue, this.deadLetterQueue]) {
      queue.addToResourcePolicy(
        new PolicyStatement({
          sid: "AllowRules",
          principals: [new ServicePrincipal("events.amazonaws.com")],
          actions: ["sqs:SendMessage"],
          resources: [queue.queueArn],
          conditions: {
            ArnEquals: { "aws:SourceArn": Lazy.list({ produce: () => this.#ruleArns }) },
          },
        }),
      );
    }
  }

  /** The queue as the target of a rule. By default, what can't be delivered goes to the dead-letter queue. */
  target(more: Partial<RuleTargetConfig> = {}): IRuleTarget {
    return {
      bind: (rule) => {
        this.#ruleArns.push(rule.ruleRef.ruleArn);
        const deadLetterConfig = { arn: this.deadLetterQueue.queueArn };
        return { arn: this.queue.queueArn, deadLetterConfig, ...more };
      },
    };
  }

  /**
   * Lets only the listed principals and Drover's functions send messages or take them out, whatever other policies say;
   * others may still look at dead letters. AWS services are left out: they need a permission of the queue's own policy,
   * which names Drover's rules.
   * @param principals ARNs. One that stands for a whole account is ignored.
   */
  restrictTo(principals: readonly string[], functionRoles: readonly string[]): void {
    const taking = ["ReceiveMessage", "DeleteMessage", "ChangeMessageVisibility", "PurgeQueue"];
    const denied = [
      [this.queue, ["SendMessage", ...taking]],
      [this.deadLetterQueue, ["SendMessage"]],
    ] as const;
    for (const [queue, actions] of denied) {
      queue.addToResourcePolicy(
        new PolicyStatement({
          sid: "DenyOthers",
          effect: Effect.DENY,
          principals: [new AnyPrincipal()],
          actions: actions.map((action) => `sqs:${action}`),
          resources: [queue.queueArn],
          conditions: {
            Bool: { "aws:PrincipalIsAWSService": "false" },
            ...isNoneOf(principals, functionRoles),
          },
        }),
      );
    }
  }
}

/**
 * The rules that lead a function's events and its schedule to its queue. Events that can't be delivered go to the
 * dead-letter queue.
 * @param own Drover's own bus.
 */
export class TriggerRules extends Construct {
  constructor(scope: Construct, starts: FunctionName, own: IEventBus, work: WorkQueue) {
    super(scope, "Triggers");
    for (const { id, description, bus, pattern } of queueRules(starts)) {
      const { "detail-type": detailType, ...rest } = pattern;
      new Rule(this, id, {
        description,
        ...(bus && { eventBus: own }),
        // CDK's types allow no filters among detail-types, but it copies them into the template.
        eventPattern: { ...rest, ...(detailType && { detailType }) } as EventPattern,
        targets: [work.target()],
      });
    }
    const { everyMinutes } = FUNCTIONS[starts];
    if (!everyMinutes) return;
    const interval = Duration.minutes(everyMinutes);
    const retryPolicy = { maximumEventAgeInSeconds: interval.toSeconds() };
    new Rule(this, "Schedule", {
      description: `the time starts ${starts}`,
      schedule: Schedule.rate(interval),
      // A start that could not be delivered before the next one is dropped, so it needs no dead-letter queue.
      targets: [work.target({ deadLetterConfig: undefined, retryPolicy })],
    });
  }
}

/**
 * Invokes a function once a day with an empty batch. After 14 idle days Lambda takes the network interfaces from a
 * function in a VPC, and its next invocation fails. The redelivery would take most of a Spot warning's two minutes.
 */
export class KeepActiveRule extends Rule {
  constructor(scope: Construct, name: FunctionName, target: IFunction) {
    super(scope, "KeepActive", {
      description: `keeps ${name} from becoming inactive`,
      schedule: Schedule.rate(Duration.days(1)),
      targets: [new LambdaFunction(target, { event: RuleTargetInput.fromObject({ Records: [] }) })],
    });
  }
}

/** The rule by which an event of any kind starts a runbook. */
export class RunbookRule extends Rule {
  constructor(scope: Construct, trigger: Trigger, work: WorkQueue) {
    const { "detail-type": detailType, ...rest } = trigger.pattern;
    const message = RuleTargetInput.fromObject(triggeredMessage(trigger, EventField.fromPath));
    super(scope, `On-${trigger.name}`, {
      description: `${trigger.name} starts the runbook ${trigger.run}`,
      eventPattern: { ...rest, ...(detailType !== undefined && { detailType }) } as EventPattern,
      targets: [work.target({ input: message })],
    });
  }
}
