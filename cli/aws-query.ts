import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { signQuery } from "../core/clients/aws/signed-query.ts";
import { openClient } from "../views/sources/aws.ts";
import { fetchThroughProxy } from "../views/sources/proxy.ts";

interface Target {
  readonly service: string;
  readonly region: string;
  readonly hostname?: string;
}

/** Calls a query API of AWS for which the package has no SDK client, with the shell's credentials and endpoint. */
export async function sendQuery(target: Target, fields: Record<string, string>): Promise<Response> {
  const { url, headers, body } = await signQuery({
    ...target,
    body: `${new URLSearchParams(fields)}`,
    credentials: await openClient(EventBridgeClient).config.credentials(),
    clock: { now: () => new Date() },
  });
  const { env } = process;
  const serviceEndpoint = env[`AWS_ENDPOINT_URL_${target.service.toUpperCase()}`];
  const signal = AbortSignal.timeout(5_000);
  return fetchThroughProxy(serviceEndpoint ?? env.AWS_ENDPOINT_URL ?? url, {
    method: "POST",
    headers,
    body,
    signal,
  });
}
