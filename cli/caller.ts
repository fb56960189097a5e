import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { signCallerIdentity } from "../core/clients/vault/login.ts";

/** The ARN of whoever has the AWS credentials. @throws if there are none, or STS does not answer. */
export async function readCaller(): Promise<string> {
  const { credentials, region } = new EventBridgeClient({}).config;
  const clock = { now: () => new Date() };
  const stsRegion = await region();
  const { url, headers, body } = await signCallerIdentity({ stsRegion, credentials, clock });
  const endpoint = process.env.AWS_ENDPOINT_URL_STS ?? process.env.AWS_ENDPOINT_URL ?? url;
  const signal = AbortSignal.timeout(5_000);
  const answer = await fetch(endpoint, { method: "POST", headers, body, signal });
  const [, arn] = /<Arn>(.*?)<\/Arn>/.exec(await answer.text()) ?? [];
  if (arn) return arn;
  throw new Error(`it answered ${answer.status}`);
}

/** The account of the AWS credentials; undefined if STS does not say. */
export async function findAccount(): Promise<string | undefined> {
  return (await readCaller().catch(() => undefined))?.split(":")[4];
}

/** The Region that the shell's variables or profile name; undefined if there is none. */
export function findRegion(): Promise<string | undefined> {
  return new EventBridgeClient({}).config.region().catch(() => undefined);
}
