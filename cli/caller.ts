import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { signQuery } from "../core/clients/aws/signed-query.ts";
import { signCallerIdentity } from "../core/clients/vault/login.ts";
import { explain } from "../views/errors.ts";
import { openClient } from "../views/sources/aws.ts";
import { fetchThroughProxy } from "../views/sources/proxy.ts";

/** The caller ARN of the AWS credentials. @throws if there are no credentials, or STS does not answer. */
export async function readCaller(): Promise<string> {
  const { credentials, region } = openClient(EventBridgeClient).config;
  const clock = { now: () => new Date() };
  const stsRegion = await region();
  const { url, headers, body } = await signCallerIdentity({ stsRegion, credentials, clock });
  const endpoint = process.env.AWS_ENDPOINT_URL_STS ?? process.env.AWS_ENDPOINT_URL ?? url;
  const signal = AbortSignal.timeout(5_000);
  const response = await fetchThroughProxy(endpoint, { method: "POST", headers, body, signal });
  const [, arn] = /<Arn>(.*?)<\/Arn>/.exec(await response.text()) ?? [];
  if (arn) return arn;
  throw new Error(`STS answered HTTP ${response.status}`);
}

/** The account of the AWS credentials; undefined if the STS call fails. */
export async function findAccount(): Promise<string | undefined> {
  return (await readCaller().catch(() => undefined))?.split(":")[4];
}

/** A further line for an error, which says why there are no credentials. Empty if there are some. */
export function describeMissingCredentials(): Promise<string> {
  const { credentials } = openClient(EventBridgeClient).config;
  return credentials().then(
    () => "",
    (error: Error) => `\n${explain(error)}`,
  );
}

/**
 * Whether the account is on AWS's Free plan; false if the call fails. The request is signed by hand, since one call
 * does not justify another SDK client.
 */
export async function isOnFreePlan(): Promise<boolean> {
  try {
    const { url, headers, body } = await signQuery({
      service: "freetier",
      region: "us-east-1",
      hostname: "freetier.us-east-1.api.aws",
      headers: {
        "Content-Type": "application/x-amz-json-1.0",
        "X-Amz-Target": "AWSFreeTierService.GetAccountPlanState",
      },
      body: "{}",
      credentials: await openClient(EventBridgeClient).config.credentials(),
      clock: { now: () => new Date() },
    });
    const endpoint = process.env.AWS_ENDPOINT_URL_FREETIER ?? process.env.AWS_ENDPOINT_URL ?? url;
    const signal = AbortSignal.timeout(5_000);
    const response = await fetchThroughProxy(endpoint, { method: "POST", headers, body, signal });
    return Object(await response.json()).accountPlanType === "FREE";
  } catch {
    return false;
  }
}

/** The Region that the shell's variables or profile name; undefined if there is none. */
export function findRegion(): Promise<string | undefined> {
  return openClient(EventBridgeClient)
    .config.region()
    .catch(() => undefined);
}
