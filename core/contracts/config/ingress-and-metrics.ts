import * as z from "zod";
import { Arn, Text } from "./fields.ts";
import type { Group } from "./groups.ts";
import { nodePoolOf, type Pool } from "./pools.ts";

/** The rules of AWS's core rule set. AWS ignores an exception for any other name without an error. */
const CORE_RULES = Object.entries({
  NoUserAgent: ["HEADER"],
  UserAgent_BadBots: ["HEADER"],
  SizeRestrictions: ["QUERYSTRING", "Cookie_HEADER", "BODY", "URIPATH"],
  EC2MetaDataSSRF: ["BODY", "COOKIE", "URIPATH", "QUERYARGUMENTS"],
  GenericLFI: ["QUERYARGUMENTS", "URIPATH", "BODY"],
  RestrictedExtensions: ["URIPATH", "QUERYARGUMENTS"],
  GenericRFI: ["QUERYARGUMENTS", "BODY", "URIPATH"],
  CrossSiteScripting: ["COOKIE", "QUERYARGUMENTS", "BODY", "URIPATH"],
}).flatMap(([rule, parts]) => parts.map((part) => `${rule}_${part}`));

/** A load balancer in front of Traefik. */
export const Ingress = z
  .strictObject({
    domain: z
      .string()
      .regex(/^([a-z0-9-]+\.)+[a-z]{2,}$/, "must be a domain such as apps.example.com")
      .describe("Services answer at `https://<service>.<domain>`."),
    hostedZoneId: z
      .string()
      .regex(/^Z[A-Z0-9]+$/, "must be the id of a hosted zone, such as Z0123456789ABCDEFGHIJ")
      .optional()
      .describe(
        "The domain's zone in Route 53, where Drover creates the record `*.<domain>`. Without `certificateArn` it has to be public.",
      ),
    certificateArn: Arn("acm")
      .optional()
      .describe("A certificate for `*.<domain>`. Without it, Drover requests one from ACM."),
    pool: Text.default("ingress").describe(
      "The node pool that runs Traefik. Give it two nodes or more.",
    ),
    retry: z
      .boolean()
      .optional()
      .describe(
        "`true`: Traefik [tries another replica](../tasks/outages.md#routes) when a connection fails. If a router uses `buffering` or `forwardBody`, read that section before enabling this.",
      ),
    zonalShift: z
      .boolean()
      .optional()
      .describe(
        "`true`: the load balancer accepts a [zonal shift](../tasks/zones.md#leave-a-sick-zone).",
      ),
    waf: z.boolean().default(false).describe("Filters requests with AWS's managed WAF rules."),
    wafExceptions: z
      .array(z.enum(CORE_RULES))
      .optional()
      .describe(
        "The rules of AWS's core rule set that [only count requests](../tasks/expose.md#the-waf), and block none.",
      ),
    idleTimeoutSeconds: z
      .number()
      .int()
      .min(1)
      .max(4_000)
      .optional()
      .describe(
        "How long a connection may be [without traffic](../tasks/expose.md#long-requests). Without it: 60.",
      ),
    internal: z
      .boolean()
      .default(false)
      .describe("`true`: the load balancer has private addresses only."),
    allowFrom: z
      .array(z.cidrv4())
      .min(1)
      .default(["0.0.0.0/0"])
      .describe("The networks that may connect."),
    publicSubnetIds: z
      .array(z.string().startsWith("subnet-"))
      .min(2)
      .optional()
      .describe("In an existing VPC: a public subnet in each zone of the pool."),
  })
  .refine(({ hostedZoneId, certificateArn }) => hostedZoneId ?? certificateArn, {
    error: "needs hostedZoneId, or certificateArn if the domain is not in Route 53",
  });
export type IngressConfig = z.infer<typeof Ingress>;

/** The static port in jobs/grafana.nomad.hcl. */
export const GRAFANA_PORT = 3000;

/** The static port in jobs/prometheus.nomad.hcl. */
export const PROMETHEUS_PORT = 9090;

/** The texts of files, by names that are safe in a path and in a shell. */
const NamedTexts = z.record(
  z.string().regex(/^\w[\w.-]*$/, "must be a file name of letters, digits, dots and dashes"),
  z.string(),
);

/** Prometheus, Alertmanager and Grafana. */
export const Metrics = z.strictObject({
  pool: Text.default("default").describe("The node pool that runs Prometheus and Grafana."),
  storage: z
    .enum(["node", "managed"])
    .default("node")
    .describe(
      "`node`: on the disk of Prometheus's node, [which can be lost](../tasks/platform.md#where-metrics-are-stored). `managed`: in Amazon Managed Service for Prometheus, too.",
    ),
  retentionDays: z
    .number()
    .int()
    .min(1)
    .max(1_095)
    .default(15)
    .describe("How long metrics are kept."),
  grafana: z
    .enum(["private", "ingress", "managed", "off"])
    .default("private")
    .describe(
      "`private`: a job that you reach by port forwarding. `ingress`: the same at `https://grafana.<domain>`. `managed`: Amazon Managed Grafana, which needs IAM Identity Center.",
    ),
  ruleFiles: z
    .array(Text)
    .optional()
    .describe(
      "[Your own rule files](../tasks/platform.md#your-own-rules-and-dashboards) for Prometheus, relative to this file.",
    ),
  dashboardFiles: z
    .array(Text)
    .optional()
    .describe("Your own dashboards for Grafana as JSON files, relative to this file."),
  rules: NamedTexts.optional().describe(
    "Like `ruleFiles`, but the texts themselves, by file name.",
  ),
  dashboards: NamedTexts.optional().describe(
    "Like `dashboardFiles`, but the texts themselves, by file name.",
  ),
});
export type MetricsConfig = z.infer<typeof Metrics>;

/** Whether Grafana is one of the platform's jobs. */
export function runsGrafana(platform: { readonly metrics?: MetricsConfig } | undefined): boolean {
  return platform?.metrics?.grafana === "private" || platform?.metrics?.grafana === "ingress";
}

/** The timings that let Traefik stop without failing a request. */
export const INGRESS_TIMINGS = {
  /** The fastest health check that the load balancer allows. It detects a change within 10 s. */
  checkSeconds: 5,
  checksInARow: 2,
  /** Auto Scaling waits for it before the terminate hook begins, so the default of five minutes would delay drains. */
  deregistrationSeconds: 60,
  /** After SIGTERM, Traefik fails the health check but keeps accepting requests for this long. */
  acceptSeconds: 15,
  /**
   * The minimum time from SIGTERM to SIGKILL, which is also Nomad's default limit. After `acceptSeconds`, open requests
   * finish.
   */
  killSeconds: 30,
} as const;

interface CheckedSections {
  readonly platform?: { readonly ingress?: IngressConfig; readonly metrics?: MetricsConfig };
  readonly groups: readonly Group[];
  readonly consul?: unknown;
  readonly vpc?: { readonly availabilityZones: readonly string[] };
  readonly cluster?: {
    readonly network?: { readonly zones: readonly string[] };
    readonly pools: readonly Pool[];
  };
}

/** Checks ingress and metrics against the other sections. */
export function checkIngressAndMetrics(config: CheckedSections, context: z.RefinementCtx): void {
  const refuse = (field: string, message: string) =>
    context.addIssue({ code: "custom", path: ["platform", ...field.split(".")], message });
  const { ingress, metrics } = config.platform ?? {};
  const pools = [...new Set(config.groups.map(({ join }) => join.nodePool))];
  for (const [name, part] of Object.entries({ ingress, metrics })) {
    if (!part) continue;
    if (!config.consul) refuse(name, "finds services in Consul, and the section consul is missing");
    if (pools.includes(part.pool)) continue;
    refuse(
      `${name}.pool`,
      `there is no node pool ${part.pool}: add it, or choose from ${pools.join(", ")}`,
    );
  }
  if (metrics?.grafana === "ingress" && !ingress)
    refuse("metrics.grafana", "needs platform.ingress");
  if (metrics?.grafana === "managed" && metrics.storage !== "managed") {
    refuse("metrics.grafana", "needs storage: managed");
  }
  for (const field of ["dashboardFiles", "dashboards"] as const) {
    if (Object.keys(metrics?.[field] ?? {}).length > 0 && !runsGrafana(config.platform))
      refuse(`metrics.${field}`, "needs grafana: private or ingress");
  }
  if (ingress?.wafExceptions?.length && !ingress.waf)
    refuse("ingress.wafExceptions", "needs waf: true");
  if (ingress) checkIngress(ingress, config, refuse);
}

function checkIngress(
  { pool, internal, publicSubnetIds }: IngressConfig,
  { vpc, cluster, groups }: CheckedSections,
  refuse: (field: string, message: string) => void,
): void {
  if ((vpc?.availabilityZones ?? cluster?.network?.zones)?.length === 1) {
    refuse("ingress", "a load balancer needs a network with two zones or more");
  }
  if (vpc && !internal && !publicSubnetIds) {
    refuse(
      "ingress.publicSubnetIds",
      "is missing: name the VPC's public subnets, or set internal: true",
    );
  }
  const { killSeconds } = INGRESS_TIMINGS;
  const ingressPools = cluster?.pools.filter((each) => nodePoolOf(each) === pool) ?? [];
  const mayEmpty = ingressPools.every(
    ({ minSize, capacity }) => minSize === 0 && capacity && capacity.shrink !== "never",
  );
  if (ingressPools.length > 0 && mayEmpty) {
    refuse(
      "ingress.pool",
      "could shrink to zero, since a system job such as Traefik does not prevent scale-in: raise the pool's minSize",
    );
  }
  for (const { name, drain } of groups.filter(({ join }) => join.nodePool === pool)) {
    if (drain.maxKillTimeoutSeconds >= killSeconds && !drain.ignoreSystemJobs) continue;
    const needs = `drain.maxKillTimeoutSeconds of ${killSeconds} or more, and no drain.ignoreSystemJobs`;
    refuse(
      "ingress.pool",
      `requests would fail when a node is drained: group ${name} needs ${needs}`,
    );
  }
}
