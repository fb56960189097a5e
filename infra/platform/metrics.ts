import { RemovalPolicy } from "aws-cdk-lib";
import { CfnWorkspace } from "aws-cdk-lib/aws-aps";
import { Port } from "aws-cdk-lib/aws-ec2";
import { CfnWorkspace as CfnGrafana } from "aws-cdk-lib/aws-grafana";
import { Policy, Role, ServicePrincipal } from "aws-cdk-lib/aws-iam";
import { Construct } from "constructs";
import { API_PORTS } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import {
  GRAFANA_PORT,
  type MetricsConfig,
  PROMETHEUS_PORT,
} from "../../core/contracts/config/ingress-and-metrics.ts";
import type { ServerConfig } from "../../core/contracts/config/servers.ts";
import type { AlarmDestinations } from "../constructs/alarms.ts";
import { acknowledgeWildcards } from "../constructs/function-role.ts";
import { allow, combine, describe, type Permissions } from "../permissions/statements.ts";
import { TRAEFIK_PORTS } from "./ingress.ts";
import type { Platform } from "./platform.ts";

/**
 * Prometheus and Grafana. Prometheus is a job with the managed services, too: it finds the targets in Consul, evaluates
 * the alert rules, and writes to the workspace.
 */
export class Metrics extends Construct {
  readonly #platform: Platform;
  readonly #metrics: MetricsConfig;

  constructor(platform: Platform, metrics: MetricsConfig) {
    super(platform, "Metrics");
    this.#platform = platform;
    this.#metrics = metrics;
    const workspace = metrics.storage === "managed" ? this.#workspace() : undefined;
    this.#prometheus(workspace);
    if (metrics.grafana === "managed") this.#managedGrafana(workspace);
    else if (metrics.grafana !== "off") this.#grafana(workspace);
    // The firewall of a new cluster allows all of it.
    if (!platform.config.cluster) this.#openPorts();
  }

  #workspace(): CfnWorkspace {
    const workspace = new CfnWorkspace(this, "Workspace", {
      alias: this.#platform.config.name,
      workspaceConfiguration: { retentionPeriodInDays: this.#metrics.retentionDays },
    });
    workspace.applyRemovalPolicy(RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE);
    this.#platform.output(
      "PrometheusUrl",
      workspace.attrPrometheusEndpoint,
      "The workspace with the metrics",
    );
    this.#platform.grantToNodes(allow(["aps:RemoteWrite"], [workspace.attrArn]), [
      this.#metrics.pool,
    ]);
    return workspace;
  }

  #prometheus(workspace: CfnWorkspace | undefined): void {
    const { config, alarms } = this.#platform;
    const { pool, retentionDays } = this.#metrics;
    const alerts = "off" in alarms ? undefined : this.#alerts(alarms);
    this.#platform.runJob("prometheus", {
      deployment: config.name,
      region: config.region,
      pool,
      agents: agentsOf(config),
      nomad_namespaces: this.#platform.nomadServiceNamespaces,
      // Beside a workspace, the node only keeps what the alert rules need.
      retention_days: workspace ? 1 : retentionDays,
      ...(workspace && {
        remote_write_url: `${workspace.attrPrometheusEndpoint}api/v1/remote_write`,
      }),
      ...alerts,
    });
  }

  /** Lets Alertmanager publish to the topics. @returns the job's variables that name them. */
  #alerts({ topic, urgentTopic, runbook }: AlarmDestinations) {
    const topics = {
      topic_arn: topic.topicArn,
      ...(urgentTopic && { urgent_topic_arn: urgentTopic.topicArn }),
    };
    const publish = allow(["sns:Publish"], Object.values(topics));
    this.#platform.grantToNodes(publish, [this.#metrics.pool]);
    return { ...topics, runbook };
  }

  #grafana(workspace: CfnWorkspace | undefined): void {
    const { name, region, platform } = this.#platform.config;
    const { pool, grafana } = this.#metrics;
    this.#platform.grantToNodes(readMetrics(workspace), [pool]);
    this.#platform.runJob("grafana", {
      region,
      deployment: name,
      pool,
      ...(grafana === "ingress" && { domain: platform?.ingress?.domain }),
      ...(workspace && { workspace_url: workspace.attrPrometheusEndpoint }),
    });
  }

  #managedGrafana(workspace: CfnWorkspace | undefined): void {
    const { name, account } = this.#platform.config;
    const conditions = { StringEquals: { "aws:SourceAccount": account } };
    const role = new Role(this, "GrafanaRole", {
      assumedBy: new ServicePrincipal("grafana.amazonaws.com", { conditions }),
    });
    const { statements, wildcards } = readMetrics(workspace);
    const policy = new Policy(this, "GrafanaPolicy", {
      statements: [...statements],
      roles: [role],
    });
    acknowledgeWildcards(policy, wildcards);
    const grafana = new CfnGrafana(this, "Grafana", {
      name,
      accountAccessType: "CURRENT_ACCOUNT",
      authenticationProviders: ["AWS_SSO"],
      permissionType: "CUSTOMER_MANAGED",
      roleArn: role.roleArn,
    });
    this.#platform.output(
      "GrafanaUrl",
      `https://${grafana.attrEndpoint}`,
      "Amazon Managed Grafana",
    );
  }

  #openPorts(): void {
    const { clients, servers, config } = this.#platform;
    const rules = [
      [servers, [API_PORTS.nomad, consulPort(config), API_PORTS.vault]],
      [clients, [API_PORTS.nomad, TRAEFIK_PORTS.admin, PROMETHEUS_PORT, GRAFANA_PORT]],
    ] as const;
    for (const [groups, ports] of rules) {
      for (const group of groups) {
        for (const client of clients) {
          for (const port of ports) group.addIngressRule(client, Port.tcp(port), "Metrics");
        }
      }
    }
  }
}

/** What Grafana reads: the workspace, and Drover's own metrics in CloudWatch. */
function readMetrics(workspace: CfnWorkspace | undefined): Permissions {
  const queries = ["aps:GetLabels", "aps:GetMetricMetadata", "aps:GetSeries", "aps:QueryMetrics"];
  return combine(
    describe("cloudwatch:GetMetricData", "cloudwatch:ListMetrics"),
    allow(queries, workspace ? [workspace.attrArn] : []),
  );
}

/** Consul's catalog has only the RPC port of its servers. An address without a port is that of a load balancer. */
function consulPort({ consul }: Config): number {
  const usual = consul?.address.startsWith("https:") ? API_PORTS.consul : 8500;
  return Number(URL.parse(consul?.address ?? "")?.port) || usual;
}

const METRICS_PATHS = {
  nomad: "/v1/metrics",
  consul: "/v1/agent/metrics",
  vault: "/v1/sys/metrics",
};

/** The variable `agents` of jobs/prometheus.nomad.hcl. Prometheus connects to each agent as Drover does to the servers. */
function agentsOf(config: Config) {
  const { nomad, consul, vault, cluster } = config;
  const agent = (product: keyof typeof METRICS_PATHS, { address, tls }: ServerConfig) => ({
    product,
    service: product,
    tags: [],
    port: "",
    path: METRICS_PATHS[product],
    scheme: new URL(address).protocol.slice(0, -1),
    server_name: tls?.serverName ?? new URL(address).hostname,
    mutual_tls: tls?.clientCertificateSecret !== undefined,
  });
  const nomadAgent = (role: string, service: string) => ({
    ...agent("nomad", nomad),
    service,
    tags: ["http"],
    server_name: `${role}.${nomad.region ?? "global"}.nomad`,
  });
  // In a new cluster Vault runs beside Consul's servers, and does not register itself.
  const besideConsul = cluster && { service: "consul", port: String(API_PORTS.vault) };
  return {
    nomad: nomadAgent("server", "nomad"),
    "nomad-client": nomadAgent("client", "nomad-client"),
    ...(consul && { consul: { ...agent("consul", consul), port: String(consulPort(config)) } }),
    ...(vault && { vault: { ...agent("vault", vault), ...besideConsul } }),
  };
}
