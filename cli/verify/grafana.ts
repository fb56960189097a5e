import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import * as z from "zod";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import { createNodeTransport, type HttpResponse } from "../../core/clients/http/transport.ts";
import { readJobAllocations } from "../../core/clients/nomad/job-details.ts";
import { tryParseJson } from "../../core/clients/stored-token.ts";
import { GRAFANA_PORT } from "../../core/contracts/config/ingress-and-metrics.ts";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { oneLine } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import { ok, type Result, unsure, wrong } from "../doctor/finding.ts";
import { forward } from "./connection.ts";
import type { Attempt, Verification } from "./verification.ts";

const DASHBOARDS = join(import.meta.dirname, "../../jobs/grafana");
const LOGS = `drover logs grafana --namespace ${PLATFORM_NAMESPACE}`;

/** The data sources' titles, by their uids in jobs/grafana.nomad.hcl. */
const DATA_SOURCES = { prometheus: "Prometheus", cloudwatch: "CloudWatch" };

/**
 * Grafana's health check of the CloudWatch data source reads metrics and logs. It fails on the logs, which Grafana's role may
 * not read and no dashboard needs. So the check counts as passed if its message has this text.
 */
const READS_METRICS = "Successfully queried the CloudWatch metrics API";

const Dashboard = z.object({ uid: z.string(), title: z.string() });
/** Only dashboards with the tag `drover` count, since users keep their own in the same folder. */
const Shipped = Dashboard.extend({
  tags: z.array(z.string()).refine((tags) => tags.includes("drover")),
});
const Health = z.object({ status: z.string().optional(), message: z.string().default("") });
const Variable = z.object({ Items: z.object({ GF_SECURITY_ADMIN_PASSWORD: z.string() }) });

type Get = (path: string) => Promise<HttpResponse>;

/** Logs in to the platform's Grafana, and checks that it has Drover's dashboards and reaches their data sources. */
export async function checkGrafana(run: Verification): Promise<Result> {
  const { platform: nomad } = run.servers;
  if (!nomad) return unsure("skipped, since there is no connection to Nomad");
  const variable = await nomad.read(
    { method: "GET", path: "/v1/var/nomad/jobs/grafana" },
    Variable,
  );
  const password = variable?.value.Items.GF_SECURITY_ADMIN_PASSWORD;
  const node = await findNode(nomad);
  if (!password || !node)
    return wrong(
      "Grafana is not running, or its Nomad variable has no password",
      "drover jobs says why",
    );
  const { address, host } = await findAddress(run, node);
  const tls = host ? { serverName: host } : undefined;
  const transport = createNodeTransport({ address, tls, requestTimeoutSeconds: 30, maxSockets: 1 });
  run.connections.push(transport);
  const authorization = `Basic ${Buffer.from(`admin:${password}`).toString("base64")}`;
  const headers = { authorization, ...(host && { host }) };
  return run.until(() => inspect((path) => transport.send({ method: "GET", path, headers })));
}

async function findNode(nomad: ApiHttp): Promise<string | undefined> {
  const job = { namespace: PLATFORM_NAMESPACE, jobId: "grafana" };
  return (await readJobAllocations(nomad, job)).find(({ status }) => status === "running")
    ?.nodeName;
}

/**
 * Grafana's URL. It is never the node's private address: on a laptop's network, that address could belong to another host,
 * which would get the password.
 */
async function findAddress(
  run: Verification,
  node: string,
): Promise<{ readonly address: string; readonly host?: string }> {
  const { options, config } = run;
  if (options.grafana) return { address: options.grafana };
  if (config.platform?.metrics?.grafana === "ingress") {
    const host = `grafana.${config.platform.ingress?.domain}`;
    if (options.ingress?.startsWith("http:"))
      throw new UserError(
        "--ingress would carry Grafana's password unencrypted: pass --grafana URL",
      );
    return { address: options.ingress ?? `https://${host}`, host };
  }
  if (!InstanceId.safeParse(node).success)
    throw new UserError(
      `Grafana's node ${node} is not named after an instance id, so Session Manager can't reach it: pass --grafana URL`,
    );
  return { address: `http://localhost:${await forward(run, node, GRAFANA_PORT)}` };
}

async function inspect(get: Get): Promise<Attempt> {
  const { status, body } = await get("/api/search?type=dash-db&tag=drover");
  // Don't retry: Grafana locks a user out after five wrong passwords.
  if (status === 401)
    return { ...unsure("Grafana refuses the password in its Nomad variable"), isFinal: true };
  const found = z.array(Dashboard).safeParse(tryParseJson(body)).data;
  if (!found) return wrong(`Grafana answered ${status} (${oneLine(body, 200)})`, LOGS);
  const shipped = readdirSync(DASHBOARDS).flatMap(
    (file) =>
      Shipped.safeParse(tryParseJson(readFileSync(join(DASHBOARDS, file), "utf8"))).data ?? [],
  );
  const missing = shipped.filter(({ uid }) => !found.some((each) => each.uid === uid));
  if (missing.length > 0)
    return wrong(
      `these dashboards are missing: ${missing.map(({ title }) => title).join(", ")}`,
      LOGS,
    );
  for (const [uid, title] of Object.entries(DATA_SOURCES)) {
    const answer = await get(`/api/datasources/uid/${uid}/health`);
    const health = Health.safeParse(tryParseJson(answer.body)).data;
    if (health?.status === "OK" || health?.message.includes(READS_METRICS)) continue;
    return wrong(
      `the data source ${title} fails: ${oneLine(health?.message || answer.body, 300)}`,
      LOGS,
    );
  }
  return ok(
    `Drover's ${shipped.length} dashboards are installed, and can read Prometheus and CloudWatch`,
  );
}
