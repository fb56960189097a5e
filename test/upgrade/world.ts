import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { functionsOf, parseConfig } from "../../core/contracts/config/index.ts";
import { SCHEDULES } from "../../core/contracts/events/events.ts";
import { ENVIRONMENT, FLOW_NAMES } from "../../core/contracts/names.ts";
import { CAPACITY_ITEM } from "../../core/contracts/stored/capacity.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ModelCluster } from "../../local/cluster.ts";
import { answerConsul } from "../../local/consul/http.ts";
import { answerNomad } from "../../local/nomad/http.ts";
import { type JobInput, jobKey } from "../../local/nomad/job.ts";
import { createFlowQueues, type FlowQueues, QueuePoller } from "../../local/stack/queues.ts";
import { answerVault } from "../../local/vault/http.ts";
import { READABLE_PATH, ROTATED_TOKEN_ROLE, setUpForRotation } from "../../local/vault/set-up.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK, WHOLE_CLUSTER } from "../helpers/launches.ts";
import { putCredentials } from "../helpers/model-ports.ts";
import { BUS, GROUP } from "../helpers/scenario.ts";

export const SERVERS = { nomad: answerNomad, consul: answerConsul, vault: answerVault };
/** The name of the rotation, and of its secret. */
export const ROTATED = "token";
const JOBS_SERVE_SECONDS = 60;

/** A cluster with a service, a table and queues, in virtual time. The functions of any version can be started in it. */
export class World {
  readonly clock = new VirtualClock();
  readonly cluster = new ModelCluster(this.clock);
  readonly aws = this.cluster.aws;
  readonly table = new MemoryTable();
  readonly queues = new Map<string, FlowQueues>();
  readonly instances: string[];
  readonly #beganAt = this.clock.now().getTime();
  readonly #folder = mkdtempSync(join(tmpdir(), "drover-upgrade-"));
  readonly #ids: Record<string, string[]> = {};
  readonly #config;
  readonly #jobs: readonly JobInput[];
  #wasDown = false;

  constructor({ config = {}, image = {}, jobs = [] }) {
    const { aws, cluster } = this;
    this.#config = { ...CONFIG, ...config };
    const parsed = parseConfig(this.#config, "the story's configuration");
    putCredentials(cluster, parsed);
    aws.secrets.create("drover/rotate", JSON.stringify(setUpForRotation(cluster.vault)));
    for (const name of functionsOf(parsed)) {
      const queues = createFlowQueues(aws, name, BUS);
      this.queues.set(name, queues);
      if (SCHEDULES[name]) aws.eventBridge.schedule(name, 60 * SCHEDULES[name], queues.queue);
    }
    // The models have the same seed, and no id may stand for a node of Nomad and one of Consul.
    for (let n = 0; n < 200; n++) cluster.consul.createToken({});
    const hooks = [LAUNCH_HOOK, TERMINATE_HOOK];
    this.instances = cluster.addGroup({
      name: GROUP,
      instances: 3,
      hooks,
      image: {},
      template: { spot: true },
    });
    cluster.releaseImage(GROUP, image);
    cluster.nomad.registerJob({ id: "web", count: 3, stopTakesSeconds: 3 });
    this.#jobs = jobs;
    for (const job of jobs) cluster.nomad.registerJob(job);
    this.clock.in(JOBS_SERVE_SECONDS, () => this.#watchJobs());
  }

  #watchJobs(): void {
    const { nomad } = this.cluster;
    const onFirst = this.cluster.running(this.instances[0]).map(({ job }) => job.id);
    const elsewhere = this.#jobs.find(({ id }) => !onFirst.includes(id));
    if (elsewhere) throw new Error(`${elsewhere.id} does not run on the first node`);
    nomad.onAllocationChange(() => {
      this.#wasDown ||= this.#jobs.some(({ id }) => nomad.serving(id).length === 0);
    });
  }

  /** Whether the story's services have left the first node without downtime, with their disks and their counts. */
  hasMovedUnharmed(): boolean {
    const { nomad } = this.cluster;
    const hasMoved = ({ id, count = 1 }: JobInput) =>
      nomad.job(id).count === count &&
      nomad.serving(id).filter(({ nodeName }) => nodeName !== this.instances[0]).length === count;
    return !this.#wasDown && nomad.disksLeftBehind().length === 0 && this.#jobs.every(hasMoved);
  }

  get seconds(): number {
    return (this.clock.now().getTime() - this.#beganAt) / 1_000;
  }

  /**
   * Lets functions work on the queues.
   * @param handlerOf gets a function's name and environment; returns nothing if its version has no such function.
   * @param addresses of the servers, for functions that use sockets.
   */
  async start(handlerOf, addresses = {}): Promise<void> {
    const config = structuredClone(this.#config);
    for (const [server, address] of Object.entries(addresses)) config[server].address = address;
    const file = join(this.#folder, "drover.json");
    writeFileSync(file, JSON.stringify(config));
    const urlOf = (name: string) => `http://127.0.0.1/${name}`;
    const hintQueues = Object.fromEntries(FLOW_NAMES.map((flow) => [flow, urlOf(flow)]));
    for (const [name, { queue }] of this.queues) {
      const handler = await handlerOf(name, {
        [ENVIRONMENT.configFile]: file,
        [ENVIRONMENT.table]: "drover",
        [ENVIRONMENT.bus]: BUS,
        [ENVIRONMENT.queueUrl]: urlOf(name),
        [ENVIRONMENT.hintQueues]: JSON.stringify(hintQueues),
      });
      if (handler) new QueuePoller(queue, (event) => handler(event, {}), this.aws);
      else this.queues.delete(name);
    }
  }

  /** The records of nodes, runs and rotations. That of scale-pools is no work that ends. */
  records() {
    return this.table.items().filter((item) => "version" in item && item.pk !== CAPACITY_ITEM.pk);
  }

  members() {
    return [...this.aws.autoScaling.group(GROUP).members.values()];
  }

  put(Source: string, DetailType: string, detail: object): void {
    this.aws.eventBridge.putEvents([
      { EventBusName: BUS, Source, DetailType, Detail: JSON.stringify(detail) },
    ]);
  }

  /** Answers a request to Nomad, Consul or Vault. */
  async answer(server: string, request: object) {
    const answer = await SERVERS[server](this.cluster[server], request);
    const [, token] = /"JWT":"(.*?)"/.exec(answer.body) ?? [];
    if (token) this.#ids.introductions = [...(this.#ids.introductions ?? []), token];
    return answer;
  }

  /**
   * The ids that the models have made up so far, by what they name and in the order of their appearance. They differ
   * between a recording and its replay, and this order matches them.
   */
  ids(): Record<string, string[]> {
    const { aws, nomad, consul } = this.cluster;
    const add = (kind: string, ids: string[]) => {
      if (ids.length > 0) this.#ids[kind] = [...new Set([...(this.#ids[kind] ?? []), ...ids])];
    };
    add(
      "instances",
      this.members().map(({ instanceId }) => instanceId),
    );
    for (const [n, instance] of this.#ids.instances.entries()) {
      const isOwn = ({ name }) => name === instance;
      const nodes = [...nomad.state.nodes.values()].filter(isOwn);
      add(
        `hooks ${n}`,
        aws.autoScaling.waitings(instance).map(({ token }) => token),
      );
      add(
        `nomad ${n}`,
        nodes.flatMap(({ id, createIndex }) => [id, `nodeIndex":${createIndex}`]),
      );
      add(
        `consul ${n}`,
        consul
          .nodes()
          .filter(isOwn)
          .flatMap(({ id, address }) => [id, address]),
      );
    }
    for (const { id, namespace, modifyIndex } of nomad.state.jobs.values()) {
      add(`versions of ${id}`, [`JobModifyIndex\\":${modifyIndex}`, `"index":${modifyIndex}`]);
      add(
        `allocations of ${id}`,
        nomad.state.ofJob(jobKey({ id, namespace })).map((each) => each.id),
      );
    }
    add(
      "commands",
      aws.runCommand.list().map(({ commandId }) => commandId),
    );
    return this.#ids;
  }

  close(): void {
    rmSync(this.#folder, { recursive: true });
  }
}

/** Every release has to accept it as it stands. */
const CONFIG = {
  name: "test",
  account: "111111111111",
  region: "eu-central-1",
  vpc: {
    id: "vpc-0a1b2c3d",
    availabilityZones: ["eu-central-1a"],
    privateSubnetIds: ["subnet-0a1b2c3d"],
    cidr: "10.0.0.0/16",
  },
  nomad: { address: "http://127.0.0.1:4646", tokenSecret: "drover/nomad-token" },
  ...WHOLE_CLUSTER,
  groups: [{ name: GROUP }],
  alarms: { off: true, because: "a test has nobody to wake" },
};

export const ROTATE = {
  vault: { login: { method: "approle", secret: "drover/rotate" } },
  of: [
    {
      name: ROTATED,
      kind: "vault-token",
      role: ROTATED_TOKEN_ROLE,
      secret: ROTATED,
      testPath: READABLE_PATH,
      startedBy: "schedule",
      graceSeconds: 600,
    },
  ],
};
