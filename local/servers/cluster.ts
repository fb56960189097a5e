import { rootCertificates } from "node:tls";
import type { Config } from "../../core/contracts/config/index.ts";
import type { MetricName } from "../../core/contracts/names.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { MACHINES_POLICY } from "../../core/contracts/stored/introduction.ts";
import { secondsOf } from "../../core/contracts/util/time.ts";
import {
  DEPLOYMENT_GC,
  TRACKED_JOB_VERSIONS,
  type Versions,
} from "../../core/contracts/versions.ts";
import type { Surroundings } from "../../lambdas/runtime/compose.ts";
import type { Group, GroupInput } from "../aws/auto-scaling/group.ts";
import { createNotificationTopic } from "../aws/sns.ts";
import { MemoryTable } from "../aws/table.ts";
import type { ModelClock } from "../clock.ts";
import { ModelCluster, type ModelClusterSettings } from "../cluster.ts";
import { DROVER_TOKEN } from "../consul/access.ts";
import { modelSurroundings } from "../in-process.ts";
import { DROVER_NOMAD_TOKEN } from "../nomad/access.ts";
import type { LocalSurroundings } from "../stack/functions.ts";
import { setUpForDrover } from "../vault/set-up.ts";
import {
  clusterConfig,
  createServersGroup,
  type Hosting,
  modelConfig,
  startServerFunctions,
  VAULT_LOGIN,
} from "./deployment.ts";
import { ServerMachines } from "./machines.ts";

export interface ServerClusterOptions extends Pick<Hosting, "invoke" | "onError" | "functions"> {
  /** @default 3 */
  readonly count?: number;
  readonly settings?: ModelClusterSettings;
  readonly group?: Partial<GroupInput>;
  /** What machines without a tag of versions run. @default the pinned releases */
  readonly versions?: Versions;
  /** Replaces fields of the configuration's section `cluster`. */
  readonly cluster?: object;
  /** The whole configuration, as its owner has written it. It replaces `count` and `cluster`. */
  readonly written?: object;
  /** Changes what the functions reach. */
  readonly surround?: (models: Required<Surroundings>) => LocalSurroundings;
}

/** A cluster whose servers are instances in an Auto Scaling group, with Drover's real functions for them. */
export class ServerCluster extends ModelCluster {
  readonly config: Config;
  readonly servers: ServerMachines;
  readonly group: Group;
  readonly table = new MemoryTable(this.aws.faults);
  /** The metrics that were written, other than with the 0 that ends a fault. */
  readonly counted = new Set<MetricName>();
  /** Every value that was written. */
  readonly samples: { at: Date; name: MetricName; value: number }[] = [];
  /** Stops the functions. */
  readonly stop: () => Promise<unknown>;

  constructor(clock: ModelClock, options: ServerClusterOptions = {}) {
    super(clock, { version: options.versions?.nomad, ...options.settings });
    const { count = 3, written, surround = (models) => models } = options;
    const { consul, ...config } = written
      ? modelConfig(this.aws, written)
      : clusterConfig(this.aws, count, undefined, options.cluster);
    this.config = {
      ...config,
      consul: consul && { ...consul, datacenter: this.consul.datacenter },
    };
    this.servers = new ServerMachines(this.aws, this.config, options.versions);
    this.nomad.state.trackedVersions = TRACKED_JOB_VERSIONS.drover;
    this.nomad.state.deploymentGcSeconds = secondsOf(DEPLOYMENT_GC.threshold);
    this.#putCredentials();
    const models = modelSurroundings(this, this.table);
    const surroundings = surround({
      ...models,
      transportTo: (server, address) => {
        const model = models.transportTo(server, address);
        return server === "consul-agent" ? model : this.servers.transportTo(server, address, model);
      },
    });
    const sample = (name: MetricName, value = 0) =>
      void this.samples.push({ at: clock.now(), name, value });
    const note = (name: MetricName, value = 1) => {
      this.counted.add(name);
      sample(name, value);
    };
    const metrics = { count: note, seconds: note, zero: sample };
    createNotificationTopic(this.aws, this.config);
    this.stop = startServerFunctions(this.aws, this.config, {
      ...options,
      surroundings,
      metrics,
    });
    this.group = createServersGroup(this.aws, this.config, options.group);
  }

  /** The instance ids of the servers whose lifecycle state starts with `state`, the oldest first. */
  serverIds(state = ""): string[] {
    const all = [...this.group.members.values()];
    return all.flatMap((each) => (each.lifecycleState.startsWith(state) ? [each.instanceId] : []));
  }

  /** Whether the group is complete, and its servers and no others vote in all three and have a DNS record. */
  get isComplete(): boolean {
    const ids = this.serverIds("InService");
    const areAll = (some: readonly string[]) =>
      some.length === ids.length && ids.every((id) => some.includes(id));
    return (
      ids.length === this.group.desiredCapacity &&
      areAll(this.serverIds()) &&
      areAll([...this.aws.cloudMap.records.keys()]) &&
      Object.values(this.servers.rafts).every(
        (raft) =>
          raft.peers.size === ids.length && areAll(raft.voters.filter((id) => raft.isUp(id))),
      )
    );
  }

  /** What first-start would have stored. */
  #putCredentials(): void {
    const { name } = this.config;
    const names = clusterSecrets(name);
    const secrets = {
      [names.consulGossipKey]: { key: "gossip-of-consul" },
      [names.nomadGossipKey]: { key: "gossip-of-nomad" },
      [names.serverTokenSeed]: { key: "seed" },
      [names.nomadManagementToken]: { token: this.nomad.managementToken },
      [`${name}/nomad-token`]: { token: this.nomad.createToken(DROVER_NOMAD_TOKEN) },
      [`${name}/consul-token`]: { token: this.consul.createToken(DROVER_TOKEN) },
      [VAULT_LOGIN]: setUpForDrover(this.vault).credentials,
    };
    for (const [id, value] of Object.entries(secrets)) {
      this.aws.secrets.create(id, JSON.stringify(value));
    }
    this.consul.access.putPolicy(MACHINES_POLICY, {});
    // Models speak no TLS, so any CA will do.
    const [value = ""] = rootCertificates;
    this.aws.kms.standInFor(value);
    this.aws.parameters.put({ name: caParameter(name), value, type: "String" });
  }
}
