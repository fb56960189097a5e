import {
  API_PORTS,
  type ClusterDeployment,
  introductionSeconds,
  nomadDatacenter,
  nomadRegion,
  sealKeyAlias,
  serversName,
} from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { usesAwslogs } from "../../core/contracts/config/logs.ts";
import {
  issuerOf,
  logGroupName,
  registryHost,
  type Site,
} from "../../core/contracts/config/platform-parts.ts";
import { nodePoolOf, type Pool } from "../../core/contracts/config/pools.ts";
import { keptMountsOf, volumePath } from "../../core/contracts/config/volumes.ts";
import { AWSLOGS_STREAM } from "../../core/contracts/log-streams.ts";
import { SERVERS_TAG } from "../../core/contracts/names.ts";
import { KEPT_MOUNTS_META } from "../../core/contracts/stored/local-data.ts";
import {
  compareVersions,
  DEPLOYMENT_GC,
  TRACKED_JOB_VERSIONS,
} from "../../core/contracts/versions.ts";
import { installedVersions } from "./software.ts";
import { VOLUME_CLAIM_GC } from "./volume-claims.ts";

/** What the configuration of the agents is made from. */
export type Deployment = ClusterDeployment & Pick<Config, "account" | "platform">;

/** The configuration of a machine's agents, by the name of the agent. All of them read JSON. */
type Agents = Readonly<Record<string, object>>;

/**
 * What the agents of a server read, beside what is each machine's own: its name, tokens, gossip keys and certificate.
 * These come with its introduction, into another file of the same folder.
 */
export function serverAgents(deployment: Deployment): Agents {
  return {
    consul: consulServer(deployment),
    nomad: nomadServer(deployment),
    vault: vaultServer(deployment),
  };
}

/** The same for an instance of a pool. */
export function clientAgents(
  deployment: Deployment,
  pool: ClientSettings,
  servers = findServers(deployment),
): Agents {
  return {
    consul: { ...consulClient(deployment), retry_join: [servers] },
    nomad: nomadClient(deployment, pool, servers),
    // Not Nomad's `auth.helper`, which is asked about public images too, and fails.
    "docker-auth": { credHelpers: { [registryHost(deployment)]: "ecr-login" } },
  };
}

type ClientSettings = Pick<
  Pool,
  | "name"
  | "nodePool"
  | "nomadDatacenter"
  | "hostNetworks"
  | "nodeClass"
  | "meta"
  | "drain"
  | "docker"
  | "volumes"
> & { readonly isOutsideAws?: boolean };

/** The same for a machine outside AWS. In an existing cluster it has only the two files that describe its site. */
export function siteAgents(config: Config, site: Site): Agents {
  const { name, cidr, drain, nodePool = name } = site;
  const own = (what: string) =>
    `{{ GetAllInterfaces | include "network" "${cidr}" | limit 1 | attr "${what}" }}`;
  const address = own("address");
  const { cluster } = config;
  const docker = { privileged: false, hostPaths: false };
  const pool = { name, nodePool, drain, docker, volumes: [], isOutsideAws: true };
  return {
    // Only root has AWS credentials there, so Consul could not find the servers by their tag.
    ...(cluster && clientAgents({ ...config, cluster }, pool, serversName(config.name))),
    "consul-site": { advertise_addr: address },
    "nomad-site": {
      datacenter: name,
      advertise: { http: address, rpc: address, serf: address },
      client: { node_pool: nodePool, network_interface: own("name") },
    },
  };
}

/** Where each agent finds the CA, and its certificate and key, which certificate.sh puts into one file. */
function tlsFiles(agent: "consul" | "nomad" | "vault") {
  const folder = `/etc/${agent}.d/tls`;
  return { ca: `${folder}/ca.pem`, certificate: `${folder}/agent.pem`, key: `${folder}/agent.pem` };
}

/** For go-discover, which all three have built in. */
function findServers({ name, region }: Deployment): string {
  return `provider=aws region=${region} tag_key=${SERVERS_TAG} tag_value=${name} addr_type=private_v4`;
}

/** The address of the network interface with the default route: Docker has private addresses, too. */
const OWN_ADDRESS = "{{ GetPrivateIP }}";

function consulAgent(deployment: Deployment) {
  const { ca, certificate, key } = tlsFiles("consul");
  return {
    datacenter: deployment.region,
    data_dir: "/opt/consul",
    advertise_addr: OWN_ADDRESS,
    // Nomad talks to the agent of its own machine without TLS: it would read a renewed certificate only at a restart.
    client_addr: "127.0.0.1",
    retry_join: [findServers(deployment)],
    // A reboot must not make the quorum smaller. Drover removes servers that are gone.
    leave_on_terminate: false,
    acl: {
      enabled: true,
      default_policy: "deny",
      down_policy: "extend-cache",
      enable_token_persistence: true,
    },
    tls: {
      defaults: {
        ca_file: ca,
        cert_file: certificate,
        key_file: key,
        verify_incoming: true,
        verify_outgoing: true,
      },
      https: { verify_incoming: false },
      grpc: { verify_incoming: false },
      internal_rpc: { verify_server_hostname: true },
    },
    // Nomad measures only the hosts of clients, so Consul does it for the servers.
    telemetry: {
      prometheus_retention_time: "2m",
      disable_hostname: true,
      enable_host_metrics: true,
    },
  };
}

/** Scales raft's timeouts. This is Nomad's default. With 2 or more, Consul can need over 10 s to replace a dead leader. */
const RAFT_MULTIPLIER = 1;

function consulServer(deployment: Deployment) {
  const { count } = deployment.cluster.servers;
  return {
    ...consulAgent(deployment),
    server: true,
    // Only retire-server.sh sends SIGINT.
    skip_leave_on_interrupt: false,
    bootstrap_expect: count,
    addresses: { https: "0.0.0.0", grpc_tls: "0.0.0.0" },
    ports: { https: API_PORTS.consul, grpc_tls: 8503 },
    ui_config: { enabled: true },
    connect: { enabled: true },
    autopilot: { min_quorum: count },
    performance: { raft_multiplier: RAFT_MULTIPLIER },
  };
}

function consulClient(deployment: Deployment) {
  return {
    ...consulAgent(deployment),
    server: false,
    // Both on 127.0.0.1: certificate.sh reads the certificate in use from the first, sidecar proxies use the second.
    // With a default certificate, Consul refuses `grpc` unless `grpc_tls` is mentioned, too.
    ports: { https: API_PORTS.consul, grpc: 8502, grpc_tls: -1 },
    // Nomad, Traefik and Prometheus all come from 127.0.0.1, with a connection for each watch. The default is 200.
    limits: {
      http_max_conns_per_client: 2_000,
      // So do all sidecars, of which Consul admits 100 by default. An older Consul would not start with the setting.
      ...(compareVersions(installedVersions(deployment).consul ?? "", "2.0.3") >= 0 && {
        grpc_max_conns_per_client: 2_000,
      }),
    },
    // The second is for the containers' resolver.
    addresses: { dns: "127.0.0.1 127.0.0.2" },
    dns_config: {
      // A server that has just started or joined would answer from the past. Without a leader, the resolver answers.
      allow_stale: false,
      // By default an SRV answer carries each node's metadata, and silently drops the replicas that then don't fit.
      enable_additional_node_meta_txt: false,
      enable_truncate: true,
    },
  };
}

function nomadAgent(deployment: Deployment, pool?: ClientSettings) {
  const { ca, certificate, key } = tlsFiles("nomad");
  return {
    region: nomadRegion(deployment),
    datacenter: nomadDatacenter(deployment, pool),
    data_dir: "/opt/nomad/data",
    bind_addr: "0.0.0.0",
    advertise: { http: OWN_ADDRESS, rpc: OWN_ADDRESS, serf: OWN_ADDRESS },
    leave_on_terminate: false,
    acl: { enabled: true },
    tls: {
      http: true,
      rpc: true,
      ca_file: ca,
      cert_file: certificate,
      key_file: key,
      verify_server_hostname: true,
      // Consul and Vault have no certificate to show when they fetch the keys of workload identities.
      verify_https_client: false,
    },
    telemetry: {
      prometheus_metrics: true,
      disable_hostname: true,
      collection_interval: "10s",
      publish_allocation_metrics: true,
      publish_node_metrics: true,
    },
  };
}

function nomadServer(deployment: Deployment) {
  const { name, region, cluster } = deployment;
  const { count } = cluster.servers;
  return {
    ...nomadAgent(deployment),
    // Only retire-server.sh sends SIGINT.
    leave_on_interrupt: true,
    server: {
      enabled: true,
      bootstrap_expect: count,
      server_join: { retry_join: [findServers(deployment)], retry_interval: "5s" },
      // A surge makes two versions. With the default of 6, three would push out the release to revert to.
      job_tracked_versions: TRACKED_JOB_VERSIONS.drover,
      // A client with an expired identity can return only while the servers have its node. Drover purges ended instances.
      node_gc_threshold: "720h",
      deployment_gc_threshold: DEPLOYMENT_GC.threshold,
      ...VOLUME_CLAIM_GC,
      oidc_issuer: issuerOf(deployment),
      client_introduction: {
        enforcement: "strict",
        max_identity_ttl: `${introductionSeconds(cluster)}s`,
      },
    },
    autopilot: {
      cleanup_dead_servers: true,
      min_quorum: count,
      // The default of 200 ms is too short between zones.
      last_contact_threshold: "1s",
      server_stabilization_time: "10s",
    },
    keyring: { awskms: { active: true, region, kms_key_id: sealKeyAlias(name) } },
    consul: {
      // This is the default. Nomad's JSON parser reads a section that holds only objects as labels, and drops them.
      address: "127.0.0.1:8500",
      service_identity: { aud: ["consul.io"], ttl: "1h" },
      task_identity: { aud: ["consul.io"], ttl: "1h" },
    },
    vault: {
      enabled: true,
      default_identity: {
        aud: ["vault.io"],
        ttl: "1h",
        // By the job's id alone, Vault would take jobs of the same name in two namespaces for one, and mix up their secrets.
        extra_claims: { unique_id: "$" + "{job.region}:$" + "{job.namespace}:$" + "{job.id}" },
      },
    },
  };
}

/**
 * Above any of these, a client destroys an ended allocation at once, even if its disk has yet to migrate. Below them it
 * keeps it until the servers forget it. The disk's limit stays under the 90% of the alert HostDiskFull.
 */
const GC_LIMITS = {
  gc_max_allocs: 1_000,
  gc_disk_usage_threshold: 88,
  gc_inode_usage_threshold: 88,
};

/**
 * How long a client keeps the image of a stopped task, which the registry may have deleted. A replica needs it to return
 * from a stopped roll, after a reschedule delay of up to an hour. remove-images.sh ends this when the disk is filling.
 */
const IMAGE_DELAY = "3h";

const RETRY_FOR_EVER = { attempts: 0, backoff: "250ms", max_backoff: "1m" };

/** By default a template gives up after 12 failed requests, about five minutes, and its task is killed or goes stale. */
const TEMPLATES = {
  // This is the default. Nomad's JSON parser reads a section that holds only objects as labels.
  block_query_wait: "5m",
  consul_retry: RETRY_FOR_EVER,
  nomad_retry: RETRY_FOR_EVER,
  vault_retry: RETRY_FOR_EVER,
};

const HOST_NETWORKS = {
  // The range leaves out the interface's IPv6 addresses.
  vpc: { interface: '{{ GetDefaultInterfaces | limit 1 | attr "name" }}', cidr: "0.0.0.0/0" },
  loopback: { cidr: "127.0.0.1/32" },
};

function nomadClient(deployment: Deployment, pool: ClientSettings, servers: string) {
  const { nodeClass, drain, docker, volumes } = pool;
  const { logs, storage } = deployment.platform ?? {};
  const isAwslogs = usesAwslogs(deployment.platform) && !pool.isOutsideAws;
  const kept = keptMountsOf(pool);
  // Nomad's API shows neither the limits nor which disks are kept, so Drover reads both from `meta`.
  const meta = Object.entries({
    ...pool.meta,
    ...GC_LIMITS,
    ...(kept && { [KEPT_MOUNTS_META]: JSON.stringify(kept) }),
  });
  const hostVolumes = [
    ...volumes.map((volume) => ({ [volume.name]: [{ path: volumePath(volume) }] })),
    ...(logs && !isAwslogs
      ? [{ "docker-socket": [{ path: "/var/run/docker.sock", read_only: true }] }]
      : []),
  ];
  const hostNetworks = Object.entries(pool.hostNetworks ?? {}).map(([name, address]) => ({
    [name]: [HOST_NETWORKS[address]],
  }));
  return {
    ...nomadAgent(deployment, pool),
    client: {
      enabled: true,
      node_pool: nodePoolOf(pool),
      ...(nodeClass && { node_class: nodeClass }),
      ...GC_LIMITS,
      template: TEMPLATES,
      meta: Object.fromEntries(meta.map(([key, value]) => [key, String(value)])),
      // Drover makes it eligible when it has seen it work. An older Nomad would not start with the setting.
      ...(compareVersions(installedVersions(deployment).nomad ?? "", "2.0.3") >= 0 && {
        default_ineligible: true,
      }),
      server_join: { retry_join: [servers] },
      max_kill_timeout: `${drain.maxKillTimeoutSeconds}s`,
      // For the operating system and the agents. MHz and MB. install-client.sh adds memory, by the machine's size.
      reserved: { cpu: 200, disk: 4_096 },
      // Without it, a task can't reach the address that it advertises.
      bridge_network_hairpin_mode: true,
      host_volumes_dir: "/opt/nomad/volumes",
      ...(hostVolumes.length > 0 && { host_volume: hostVolumes }),
      ...(hostNetworks.length > 0 && { host_network: hostNetworks }),
    },
    plugin: {
      docker: {
        config: {
          // CSI plugins mount volumes for other containers.
          allow_privileged: docker.privileged || storage?.pool === nodePoolOf(pool),
          auth: { config: "/etc/docker/nomad-auth.json" },
          // install-client.sh builds it.
          infra_image: "localhost/drover-pause:1",
          ...(!pool.isOutsideAws && { gc: { image_delay: IMAGE_DELAY } }),
          volumes: { enabled: docker.hostPaths },
          extra_labels: ["job_name", "task_group_name", "task_name", "namespace", "node_name"],
          ...(isAwslogs && { logging: awslogs(deployment) }),
        },
      },
    },
    vault: {
      enabled: true,
      address: `https://${serversName(deployment.name)}:${API_PORTS.vault}`,
      ca_file: tlsFiles("nomad").ca,
      jwt_auth_backend_path: "jwt-nomad",
    },
  };
}

/** The default of all Docker tasks. Docker also keeps a local copy, from which `nomad alloc logs` is served. */
function awslogs(deployment: Deployment) {
  return {
    type: "awslogs",
    config: {
      "awslogs-region": deployment.region,
      "awslogs-group": logGroupName(deployment),
      tag: AWSLOGS_STREAM,
      // Otherwise a task's start and its writes would wait for CloudWatch.
      mode: "non-blocking",
      // Two queues in a row, in the daemon's memory, where a line also has a kilobyte or two of overhead. The first drops
      // lines when it is full. A container can't stop while the second is full, whatever its size (moby/moby#53143).
      "max-buffer-size": "2m",
      "awslogs-max-buffered-events": "10000",
    },
  };
}

/** Its node id and addresses are in the environment: it takes the whole storage from one file. */
function vaultServer(deployment: Deployment) {
  const { name, region } = deployment;
  const { ca, certificate, key } = tlsFiles("vault");
  return {
    listener: {
      tcp: {
        address: `0.0.0.0:${API_PORTS.vault}`,
        tls_cert_file: certificate,
        // Otherwise only the active server has metrics. They hold no secrets.
        telemetry: { unauthenticated_metrics_access: true },
        tls_key_file: key,
      },
    },
    storage: {
      raft: {
        path: "/opt/vault/data",
        performance_multiplier: String(RAFT_MULTIPLIER),
        retry_join: [
          {
            auto_join: findServers(deployment),
            auto_join_scheme: "https",
            leader_tls_servername: serversName(name),
            leader_ca_cert_file: ca,
          },
        ],
      },
    },
    seal: { awskms: { region, kms_key_id: sealKeyAlias(name) } },
    telemetry: { prometheus_retention_time: "2m", disable_hostname: true },
    // Raft maps its file into memory. The machines have no swap.
    disable_mlock: true,
    ui: true,
  };
}
