import { readFileSync } from "node:fs";
import { Stack } from "aws-cdk-lib";
import {
  CfnCustomerGateway,
  CfnVPCGatewayAttachment,
  CfnVPNConnection,
  CfnVPNConnectionRoute,
  CfnVPNGateway,
  CfnVPNGatewayRoutePropagation,
  Peer,
  Port,
} from "aws-cdk-lib/aws-ec2";
import { ServicePrincipal } from "aws-cdk-lib/aws-iam";
import type { IBucket } from "aws-cdk-lib/aws-s3";
import { StringParameter } from "aws-cdk-lib/aws-ssm";
import { Construct } from "constructs";
import { API_PORTS, groupName, serversName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { awsDomain, type Site, siteParameter } from "../../core/contracts/config/platform-parts.ts";
import { formatVersionsTag } from "../../core/contracts/versions.ts";
import { Installer } from "../constructs/installer.ts";
import { hybridAccess } from "../constructs/instance-access.ts";
import { siteAgents } from "../machines/agents.ts";
import { installedVersions } from "../machines/software.ts";
import { combine, describe, NOTHING } from "../permissions/statements.ts";
import type { Platform } from "./platform.ts";

/** The same as for clients in AWS: the APIs, RPC of Nomad and Consul, Consul's gossip and gRPC, and tasks. */
const OPEN_PORTS = {
  servers: [...[...Object.values(API_PORTS), 4647, 8300, 8301, 8503].map(Port.tcp), Port.udp(8301)],
  clients: [Port.tcpRange(1_024, 65_535), Port.udpRange(1_024, 65_535)],
};

/**
 * What the machines of each site outside AWS need: a role, the files to install, and a way into the network. Create it
 * after the other parts, since the role gets what they have granted to nodes.
 */
export class Sites extends Construct {
  readonly #platform: Platform;
  #gateway: CfnVPNGateway | undefined;

  /** @param software the bucket of a new cluster. The machines of an existing one bring their own agents. */
  constructor(platform: Platform, sites: readonly Site[], software?: IBucket) {
    super(platform, "Sites");
    this.#platform = platform;
    for (const site of sites) {
      const scope = new Construct(this, site.name);
      this.#prepareMachines(scope, site, software);
      for (const to of ["servers", "clients"] as const) {
        for (const port of OPEN_PORTS[to]) {
          for (const group of platform[to])
            group.addIngressRule(Peer.ipv4(site.cidr), port, `Site ${site.name}`);
        }
      }
      if (site.vpn) this.#connect(scope, site, site.vpn);
    }
  }

  #prepareMachines(scope: Construct, site: Site, software: IBucket | undefined): void {
    const { config } = this.#platform;
    const { name, account, region, introduction, platform, cluster } = config;
    if (!introduction) throw new Error("a configuration with sites has the section introduction");
    const conditions = { StringEquals: { "aws:SourceAccount": account } };
    const { role, files } = new Installer(scope, "Installer", {
      config,
      software,
      files: filesOf(config, site),
      role: {
        roleName: groupName(name, site.name),
        assumedBy: new ServicePrincipal("ssm.amazonaws.com", { conditions }),
      },
      permissions: combine(
        hybridAccess(scope, introduction, config),
        software ? describe("ec2:DescribeInstances") : NOTHING,
      ),
    });
    const { policy } = this.#platform.attachmentsOf(site.nodePool ?? site.name);
    if (policy) role.addManagedPolicy(policy);
    const programs = software ? ["docker", "iptables"] : ["nomad", "consul", "drover-join"];
    if (platform?.images) programs.push("docker-credential-ecr-login");
    new StringParameter(scope, "Script", {
      parameterName: siteParameter(name, site.name),
      description: "The variables of the scripts of drover node",
      stringValue: Stack.of(this).toJsonString({
        AWS_REGION: region,
        CIDR: site.cidr,
        DEPLOYMENT: name,
        FILES: files.s3ObjectUrl,
        PARAMETER_PATH: introduction.path,
        PROGRAMS: programs.join(" "),
        SERVERS: serversName(name),
        SOFTWARE: software?.bucketName ?? "",
        SSM_DOWNLOADS: `https://amazon-ssm-${region}.s3.${region}.${awsDomain(region)}`,
        VERSIONS: cluster ? formatVersionsTag(installedVersions({ ...config, cluster })) : "",
      }),
    });
  }

  #connect(scope: Construct, { name, cidr }: Site, ipAddress: string): void {
    this.#gateway ??= this.#createGateway();
    // AWS requires a number even without BGP.
    const router = new CfnCustomerGateway(scope, "Router", {
      type: IPSEC,
      ipAddress,
      bgpAsn: 65_000,
    });
    const { ref: vpnConnectionId } = new CfnVPNConnection(scope, "Vpn", {
      type: IPSEC,
      customerGatewayId: router.ref,
      vpnGatewayId: this.#gateway.ref,
      staticRoutesOnly: true,
    });
    new CfnVPNConnectionRoute(scope, "Route", { vpnConnectionId, destinationCidrBlock: cidr });
    this.#platform.output(`Vpn-${name}`, vpnConnectionId, `The VPN to the router of ${name}`);
  }

  /** A VPC can have only one, so all sites share it. */
  #createGateway(): CfnVPNGateway {
    const { vpc } = this.#platform;
    const gateway = new CfnVPNGateway(this, "Gateway", { type: IPSEC });
    const vpnGatewayId = gateway.ref;
    const attachment = new CfnVPCGatewayAttachment(this, "Attachment", {
      vpcId: vpc.vpcId,
      vpnGatewayId,
    });
    const routeTableIds = vpc
      .selectSubnets()
      .subnets.map(({ routeTable }) => routeTable.routeTableId);
    const routes = new CfnVPNGatewayRoutePropagation(this, "Routes", {
      routeTableIds,
      vpnGatewayId,
    });
    routes.node.addDependency(attachment);
    return gateway;
  }
}

const IPSEC = "ipsec.1";

function filesOf(config: Config, site: Site): Record<string, string> {
  const agents = Object.entries(siteAgents(config, site));
  return {
    ...Object.fromEntries(
      agents.map(([name, each]) => [`${name}.json`, JSON.stringify(each, null, 2)]),
    ),
    "find-servers.sh": readFileSync(
      new URL("../machines/find-servers.sh", import.meta.url),
      "utf8",
    ),
    volumes: "",
  };
}
