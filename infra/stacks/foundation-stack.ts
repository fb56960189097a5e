import {
  CfnOutput,
  Duration,
  RemovalPolicy,
  Stack,
  type StackProps,
  Token,
  Validations,
} from "aws-cdk-lib";
import {
  type IPeer,
  type ISecurityGroup,
  type IVpc,
  Peer,
  Port,
  SecurityGroup,
} from "aws-cdk-lib/aws-ec2";
import { type IKey, Key, KeySpec, KeyUsage } from "aws-cdk-lib/aws-kms";
import { BlockPublicAccess, Bucket, BucketEncryption } from "aws-cdk-lib/aws-s3";
import { PrivateDnsNamespace, type Service } from "aws-cdk-lib/aws-servicediscovery";
import { StringParameter } from "aws-cdk-lib/aws-ssm";
import { Construct } from "constructs";
import {
  API_PORTS,
  sealKeyAlias,
  sealKeyDescription,
  zoneName,
} from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { caKeyAlias } from "../../core/contracts/stored/certificates.ts";
import { existingVpc, networkOf } from "../constructs/network.ts";
import { MachineLogs } from "../machines/logs.ts";
import { softwareParameters } from "../machines/software.ts";

interface FoundationStackProps extends StackProps {
  readonly config: Config;
  /** The network that Drover has made. @default the configured one */
  readonly vpc?: IVpc | undefined;
}

/** What outlives every machine of a cluster. The keys and the bucket outlive the stack, too. */
export class FoundationStack extends Stack {
  readonly vpc: IVpc;
  readonly firewall: Firewall;
  readonly zone: PrivateDnsNamespace;
  /** `servers.<name>.internal`. join-server and drain-server write its records. */
  readonly serversName: Service;
  /** Unseals Vault and encrypts Nomad's keyring. */
  readonly sealKey: IKey;
  /** The private key of the CA, which signs the machines' certificates. */
  readonly caKey: Key;
  /** What new machines install. `drover software` fills it. */
  readonly software: Bucket;

  constructor(scope: Construct, id: string, { config, vpc, ...props }: FoundationStackProps) {
    super(scope, id, props);
    const deployment = config.name;
    this.vpc = vpc ?? existingVpc(this, config);
    this.firewall = new Firewall(this, "Firewall", this.vpc, networkOf(config));
    new CfnOutput(this, "ClientSecurityGroupId", {
      value: this.firewall.clients.securityGroupId,
      description: "The security group of all Nomad clients, for the rules of your databases",
    });
    this.sealKey = sealKeyOf(this, config);
    this.sealKey.addAlias(sealKeyAlias(deployment));
    this.caKey = new Key(this, "CaKey", {
      alias: caKeyAlias(deployment),
      description: `Signs the certificates of the machines in ${deployment}`,
      keySpec: KeySpec.ECC_NIST_P256,
      keyUsage: KeyUsage.SIGN_VERIFY,
      pendingWindow: Duration.days(30),
      removalPolicy: RemovalPolicy.RETAIN,
    });
    this.software = new Bucket(this, "Software", {
      encryption: BucketEncryption.S3_MANAGED,
      blockPublicAccess: BlockPublicAccess.BLOCK_ALL,
      enforceSSL: true,
      versioned: true,
      removalPolicy: RemovalPolicy.RETAIN,
    });
    Validations.of(this.software).acknowledge({
      id: "AwsSolutions::AwsSolutions-S1",
      reason:
        "It holds programs that everybody can download. Machines check them before they run them.",
    });
    if (config.cluster) new MachineLogs(this, deployment, config.cluster.logRetentionDays);
    this.zone = new PrivateDnsNamespace(this, "Zone", {
      name: zoneName(deployment),
      vpc: this.vpc,
    });
    this.serversName = this.zone.createService("Servers", {
      name: "servers",
      dnsTtl: Duration.seconds(5),
    });
    new StringParameter(this, "SoftwareBucket", {
      parameterName: softwareParameters(deployment).bucket,
      stringValue: this.software.bucketName,
    });
  }
}

/** A rebuilt cluster uses the retained key, which stays outside the stack. */
function sealKeyOf(scope: Construct, { name, cluster }: Config): IKey {
  if (cluster?.sealKeyArn) return Key.fromKeyArn(scope, "SealKey", cluster.sealKeyArn);
  return new Key(scope, "SealKey", {
    description: sealKeyDescription(name),
    enableKeyRotation: true,
    // CloudFormation fails an update of this property, so `false` leaves the template as it is.
    multiRegion: cluster?.multiRegionSealKey || undefined,
    pendingWindow: Duration.days(30),
    removalPolicy: RemovalPolicy.RETAIN,
  });
}

/** Who reaches whom in a cluster. */
class Firewall extends Construct {
  readonly servers: ISecurityGroup;
  readonly clients: ISecurityGroup;

  constructor(scope: Construct, id: string, vpc: IVpc, network: string) {
    super(scope, id);
    const servers = new SecurityGroup(this, "Servers", { vpc, description: "Servers" });
    const clients = new SecurityGroup(this, "Clients", { vpc, description: "Nomad clients" });
    const machines = [servers, clients];
    const everyone = [Peer.ipv4(network)];
    if (Token.isUnresolved(network)) {
      Validations.of(servers).acknowledge({
        id: "AwsSolutions::AwsSolutions-EC23",
        reason:
          "The APIs are open to the range of the VPC, which the rule can't read from a reference.",
      });
    }
    open("Nomad API", [Port.tcp(API_PORTS.nomad)], everyone, [servers]);
    open("Consul API", [Port.tcp(API_PORTS.consul)], everyone, [servers]);
    open("Vault API", [Port.tcp(API_PORTS.vault)], everyone, [servers]);
    open("Nomad RPC", [Port.tcp(4647)], machines, [servers]);
    open("Nomad gossip", [Port.tcp(4648), Port.udp(4648)], [servers], [servers]);
    open("Consul RPC", [Port.tcp(8300)], machines, [servers]);
    open("Consul gossip", [Port.tcp(8301), Port.udp(8301)], machines, machines);
    // Servers use it in a single datacenter, too. A new gossip key has to reach all of them through it.
    open("Consul WAN gossip", [Port.tcp(8302), Port.udp(8302)], [servers], [servers]);
    open("Consul gRPC", [Port.tcp(8503)], machines, [servers]);
    open("Vault raft", [Port.tcp(8201)], [servers], [servers]);
    const unprivileged = [Port.tcpRange(1_024, 65_535), Port.udpRange(1_024, 65_535)];
    open("Tasks", unprivileged, [clients], [clients]);
    this.servers = servers;
    this.clients = clients;
  }
}

function open(
  what: string,
  ports: readonly Port[],
  from: readonly IPeer[],
  to: readonly ISecurityGroup[],
): void {
  for (const group of to) {
    for (const peer of from) {
      for (const port of ports) group.addIngressRule(peer, port, what);
    }
  }
}
