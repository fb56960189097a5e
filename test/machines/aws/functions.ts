import { type ChildProcess, spawn } from "node:child_process";
import { EventEmitter, once } from "node:events";
import { openSync } from "node:fs";
import { join } from "node:path";
import { SCHEDULES } from "../../../core/contracts/events/events.ts";
import type { FunctionName } from "../../../core/contracts/functions.ts";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import type { AwsModel } from "../../../local/aws/model.ts";
import { createFlowQueues, type QueueHandler, QueuePoller } from "../../../local/stack/queues.ts";
import { MACHINE_LOGS } from "../settings.ts";
import { assetFolder, resources } from "./assembly.ts";

/** What is scheduled for every minute runs this often. */
const MINUTE_SECONDS = 10;

/**
 * Runs the synthesized bundles with their synthesized environments, each in a process and on a queue of the model.
 * @returns a function that ends them. The next start finds their queues empty.
 */
export function startFunctions(aws: AwsModel, deployment: string): () => Promise<void> {
  const pollers: QueuePoller[] = [];
  const children: ChildProcess[] = [];
  const functions = resources("Lambda::Function")
    .filter(({ Environment }) => Environment?.Variables[ENVIRONMENT.queueUrl])
    .map((each) => ({ ...each, name: each.FunctionName.slice(deployment.length + 1) }));
  for (const { name, FunctionName, Code, Environment, Timeout } of functions) {
    let variables = JSON.stringify(Environment.Variables);
    for (const each of functions) {
      const url = `${process.env.AWS_ENDPOINT_URL}/${aws.account}/${each.name}`;
      variables = variables.replaceAll(each.Environment.Variables[ENVIRONMENT.queueUrl], url);
    }
    const { child, handler } = inProcess(name, Timeout, {
      ...process.env,
      ...JSON.parse(variables),
      LAMBDA_TASK_ROOT: assetFolder(Code.S3Key),
      // The stand-in for STS takes it for the name of the role.
      AWS_ACCESS_KEY_ID: FunctionName,
      // A story reads the metrics of joins from the function's log.
      POWERTOOLS_METRICS_DISABLED: String(name !== "join-client"),
    });
    const queue =
      aws.sqs.queues().find((each) => each.name === name) ??
      createQueue(aws, name, Environment.Variables[ENVIRONMENT.bus]);
    queue.purge();
    pollers.push(new QueuePoller(queue, handler, { region: aws.region }));
    children.push(child);
  }
  return async () => {
    await Promise.all(pollers.map((poller) => poller.stop()));
    for (const child of children) child.kill();
  };
}

function createQueue(aws: AwsModel, name: FunctionName, bus: string) {
  const { queue } = createFlowQueues(aws, name, bus);
  if (SCHEDULES[name] === 1) aws.eventBridge.schedule(name, MINUTE_SECONDS, queue, 0);
  return queue;
}

const RUNTIME = `process.on("message", ({ id, event, endsAt }) =>
  import("./index.mjs")
    .then(({ handler }) => handler(event, { getRemainingTimeInMillis: () => endsAt - Date.now() }))
    .then((answer) => process.send({ id, answer }), (error) => process.send({ id, error: error.stack })))`;

function inProcess(name: string, timeoutSeconds: number, env: NodeJS.ProcessEnv) {
  const log = openSync(join(MACHINE_LOGS, `${name}.log`), "a");
  const cwd = env.LAMBDA_TASK_ROOT;
  const child = spawn("node", ["--eval", RUNTIME], {
    env,
    cwd,
    stdio: ["ignore", log, log, "ipc"],
  });
  const answers = new EventEmitter().setMaxListeners(0);
  child.on("message", (message: { id: string }) => answers.emit(message.id, message));
  const handler: QueueHandler = async (event) => {
    const id = crypto.randomUUID();
    child.send({ id, event, endsAt: Date.now() + timeoutSeconds * 1_000 });
    const [{ answer, error }] = await once(answers, id);
    if (error) throw new Error(`${name}: ${error}`);
    return answer;
  };
  return { child, handler };
}
