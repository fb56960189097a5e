import type { SqsModel } from "./sqs.ts";
import type { AwsAnswer } from "./wire.ts";

/** What the CLI asks Lambda: the account's limit, a function's code, and which functions get messages from their queues. */
export class LambdaModel {
  /** How many function instances may run at once in the account. */
  concurrencyLimit = 1_000;
  /** The functions whose event source mapping somebody has disabled. */
  readonly disabled = new Set<string>();
  /** The ZIP archives of the deployed functions, by their names. */
  readonly code = new Map<string, Uint8Array>();
}

const ACCOUNT_SETTINGS = "/2016-08-19/account-settings";
const FUNCTION = /^\/2015-03-31\/functions\/([\w-]+)$/;
const MAPPINGS = "/2015-03-31/event-source-mappings";

/** Answers a request of Lambda's REST API. @returns undefined for requests to other APIs. */
export function answerLambda(
  { lambda, sqs }: { readonly lambda: LambdaModel; readonly sqs: SqsModel },
  url: string,
): AwsAnswer | undefined {
  const { pathname, searchParams } = new URL(url, "http://lambda.invalid");
  const functionName = FUNCTION.exec(pathname)?.[1];
  if (functionName) return describeCode(functionName, lambda.code.get(functionName));
  switch (pathname.replace(/\/$/, "")) {
    case ACCOUNT_SETTINGS: {
      const { concurrencyLimit: limit } = lambda;
      const AccountLimit = { ConcurrentExecutions: limit, UnreservedConcurrentExecutions: limit };
      return json({ AccountLimit });
    }
    case MAPPINGS: {
      const name = searchParams.get("FunctionName") ?? "";
      const State = lambda.disabled.has(name) ? "Disabled" : "Enabled";
      const EventSourceArn = sqs.queues().find((queue) => name.endsWith(`-${queue.name}`))?.arn;
      return json({ EventSourceMappings: [{ UUID: `mapping-of-${name}`, State, EventSourceArn }] });
    }
    default:
      return undefined;
  }
}

function describeCode(name: string, archive: Uint8Array | undefined): AwsAnswer {
  if (archive)
    return json({ Code: { Location: `data:;base64,${Buffer.from(archive).toString("base64")}` } });
  const error = { __type: "ResourceNotFoundException", Message: `Function not found: ${name}` };
  return { ...json(error), status: 404 };
}

function json(body: object): AwsAnswer {
  const headers = { "content-type": "application/json" };
  return { status: 200, headers, body: JSON.stringify(body) };
}
