import type { ConfigInput } from "../../core/contracts/config/index.ts";
import { type RunDetail, RunEvent } from "../../core/contracts/events/outcomes.ts";
import { runIdOf } from "../../core/contracts/events/runbooks.ts";
import type { RunId } from "../../core/contracts/ids.ts";
import { RUNBOOK_SOURCE } from "../../core/contracts/names.ts";
import { compiled } from "../../core/contracts/stored/codec.ts";
import { RunItem, RunLine } from "../../core/contracts/stored/run-item.ts";
import {
  type PlannedMove,
  RUNS_PARTITION,
  runPartition,
  TABLE,
} from "../../core/contracts/stored/table.ts";
import { runRunbookHandler } from "../../lambdas/run-runbook/index.ts";
import type { RunPorts } from "../../lambdas/run-runbook/run.ts";
import {
  createFlowQueues,
  type FlowQueues,
  putTrigger,
  QueuePoller,
} from "../../local/stack/queues.ts";
import { Crash, hostOn } from "./crash.ts";
import { linesIn } from "./model-ports.ts";
import { BUS, GROUP, Scenario, type ScenarioOptions } from "./scenario.ts";

const RESUME_SECONDS = 300;

export interface RunbookOptions extends ScenarioOptions {
  /** What starts a runbook by itself. */
  readonly on?: NonNullable<ConfigInput["runbooks"]>["on"];
  /** Stands between run-runbook and its ports. */
  readonly runPorts?: (ports: RunPorts) => RunPorts;
}

/** Has the real handler of run-runbook work beside a scenario's flows. */
export function startRunbooks(
  scenario: Scenario,
  { runPorts = (ports) => ports, invoke = (handler) => handler() }: RunbookOptions = {},
): FlowQueues {
  const { aws } = scenario.cluster;
  const queues = createFlowQueues(aws, "run-runbook", BUS);
  const handler = scenario.ports.deploy("run-runbook", () =>
    runRunbookHandler(async () => {
      const runner = await scenario.ports.runner();
      return { ...runner, ports: runPorts(runner.ports) };
    }, hostOn(aws)),
  );
  const onError = (error: unknown) => {
    if (!(error instanceof Crash)) throw error;
  };
  const call = (event: Parameters<typeof handler>[0]) => invoke(() => handler(event));
  new QueuePoller(queues.queue, call, { region: aws.region, onError });
  aws.eventBridge.schedule("runs", RESUME_SECONDS, queues.queue);
  return queues;
}

/** Puts the event of a runbook on Drover's bus. @returns the id of the run. */
export function ask(
  { cluster }: Pick<Scenario, "cluster">,
  runbook: string,
  detail: Readonly<Record<string, unknown>>,
  bus = BUS,
): RunId {
  const [entry] = cluster.aws.eventBridge.putEvents([
    {
      EventBusName: bus,
      Source: RUNBOOK_SOURCE,
      DetailType: runbook,
      Detail: JSON.stringify({ why: "a test", ...detail }),
    },
  ]);
  const { id, dryRun } = { id: undefined, ...detail } as Parameters<typeof runIdOf>[0];
  return runIdOf({ id, dryRun }, entry?.EventId ?? "");
}

/** A small cluster whose operators may start runbooks. */
export class Runbooks extends Scenario {
  /** Those of run-runbook. */
  readonly runQueues: FlowQueues;
  /** What was told of runs. */
  readonly told: RunDetail[] = [];

  constructor(options: RunbookOptions = {}) {
    const principals = ["arn:aws:iam::111111111111:root"];
    const runbooks = { principals, on: options.on ?? [] };
    super({ ...options, config: { runbooks, ...options.config } });
    const { aws } = this.cluster;
    this.runQueues = startRunbooks(this, options);
    aws.eventBridge.onEvent((event) => {
      const run = RunEvent.safeParse(event);
      if (run.success) this.told.push(run.data.detail);
    });
    for (const trigger of this.config.runbooks?.on ?? []) putTrigger(aws, trigger, this.runQueues);
  }

  /** Gives the group a scaling policy, so that a roll does not raise its size, and drains first. */
  autoscale(): void {
    this.cluster.aws.autoScaling.group(GROUP).policies.push({ PolicyName: "cpu" });
  }

  /** Asks for a runbook. @returns the id of the run. */
  ask(runbook: string, detail: Readonly<Record<string, unknown>>): RunId {
    return ask(this, runbook, detail);
  }

  run(id: RunId): RunItem | undefined {
    const item = this.ports.table.get({
      [TABLE.partitionKey]: RUNS_PARTITION,
      [TABLE.sortKey]: id,
    });
    return item && runOf(item);
  }

  runs(): RunItem[] {
    return this.ports.table.partition(RUNS_PARTITION).map(runOf);
  }

  /** Lets time pass until a run is finished. @returns how it ended. */
  async ended(id: RunId, limitSeconds = 3_600) {
    await this.until(() => this.run(id)?.finished !== undefined, limitSeconds);
    await this.clock.advance(1);
    return this.run(id)?.finished;
  }

  /** Asks for a runbook and waits for its end. */
  async runToEnd(runbook: string, detail: Readonly<Record<string, unknown>>) {
    return this.ended(this.ask(runbook, detail));
  }

  /** The texts of a run's journal. */
  said(id: RunId): string[] {
    return this.linesOf(id).map(({ text }) => text);
  }

  linesOf(id: RunId): RunLine[] {
    return linesIn(this.ports.table.partition(runPartition(id)), RunLine);
  }

  /** Waits for the end of a dry run. @returns how each task group would move. */
  async moves(id: RunId): Promise<PlannedMove[]> {
    await this.ended(id);
    return this.linesOf(id).flatMap(({ move }) => move ?? []);
  }
}

/** The table makes another item with each write, and scenarios look very often. */
const runsRead = new WeakMap<object, RunItem>();

export function runOf(item: object): RunItem {
  const run = runsRead.get(item) ?? compiled(RunItem).parse(item);
  runsRead.set(item, run);
  return run;
}
