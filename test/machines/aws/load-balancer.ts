import { once } from "node:events";
import { get, type IncomingMessage } from "node:http";
import type { TargetGroup } from "../../../local/aws/auto-scaling/group.ts";
import type { AwsModel } from "../../../local/aws/model.ts";
import { TargetHealth } from "../../../local/ingress.ts";
import { resources } from "./assembly.ts";
import type { Answer } from "./services.ts";

/** The synthesized target group, for the model of Auto Scaling. */
export function targetGroupOfIngress(): TargetGroup {
  const [{ TargetGroupAttributes }] = resources("ElasticLoadBalancingV2::TargetGroup");
  const delay = TargetGroupAttributes.find(
    ({ Key }) => Key === "deregistration_delay.timeout_seconds",
  );
  return { deregistrationDelaySeconds: Number(delay.Value) };
}

/**
 * Stands for the load balancer, with the synthesized ports and health check. It sends requests to the healthy targets that Auto
 * Scaling has registered, and repeats none. The header `x-client` stands for the address of the caller.
 */
export function startLoadBalancer(aws: AwsModel): (request: IncomingMessage) => Promise<Answer> {
  const [group] = resources("ElasticLoadBalancingV2::TargetGroup");
  const targets = new Map<string, TargetHealth>();
  // With one counter for all, two services that are asked in turn would each always meet the same target.
  const turns = new Map<string | undefined, number>();

  async function check(address: string, health: TargetHealth) {
    const url = `http://${address}:${group.HealthCheckPort}${group.HealthCheckPath}`;
    const signal = AbortSignal.timeout(group.HealthCheckTimeoutSeconds * 1_000);
    const answer = await fetch(url, { signal }).catch(() => undefined);
    if (health.record(answer?.ok ?? false)) {
      console.log(new Date(), `target ${address} is ${health.isHealthy ? "healthy" : "unhealthy"}`);
    }
  }

  const registered = (): string[] =>
    aws.autoScaling
      .members()
      .filter(({ target }) => target === "registered")
      .map(({ instanceId }) => aws.ec2.get(instanceId).privateIpAddress);

  setInterval(() => {
    for (const address of registered()) {
      if (!targets.has(address)) targets.set(address, new TargetHealth());
      void check(address, targets.get(address));
    }
  }, group.HealthCheckIntervalSeconds * 1_000);

  return async ({ url: path, headers }) => {
    const healthy = registered().filter((address) => targets.get(address)?.isHealthy);
    const turn = turns.get(headers.host) ?? 0;
    turns.set(headers.host, turn + 1);
    const host = healthy[turn % healthy.length];
    if (!host) return { status: 503, body: "no healthy target" };
    const request = get({
      host,
      port: group.Port,
      path,
      headers: { host: headers.host, "x-forwarded-for": headers["x-client"] ?? "192.0.2.1" },
      agent: false,
    });
    const [answer] = await once(request.on("error", console.error), "response");
    return { status: answer.statusCode, headers: { "x-target": host }, body: answer };
  };
}
