import { isDeepStrictEqual } from "node:util";
import { INGRESS_TIMINGS } from "../core/contracts/config/ingress-and-metrics.ts";
import type { ModelCluster } from "./cluster.ts";
import type { JobInput } from "./nomad/state.ts";

/** Traefik as the model of Nomad runs it: it serves until it has stopped. */
export const TRAEFIK: JobInput = {
  id: "traefik",
  namespace: "platform",
  type: "system",
  stopTakesSeconds: INGRESS_TIMINGS.acceptSeconds,
  killTimeoutSeconds: INGRESS_TIMINGS.killSeconds,
};

/** Traefik applies changes of the catalog at most this often. */
const ROUTES_SECONDS = 2;

/** A load balancer's opinion of one target, from the results of its health checks. */
export class TargetHealth {
  isHealthy = false;
  #contrary = 0;

  /** @returns whether the opinion has changed. */
  record(hasPassed: boolean): boolean {
    this.#contrary = hasPassed === this.isHealthy ? 0 : this.#contrary + 1;
    if (this.#contrary < INGRESS_TIMINGS.checksInARow) return false;
    this.isHealthy = hasPassed;
    this.#contrary = 0;
    return true;
  }
}

/**
 * The path of requests to one job in the model cluster: load balancer, Traefik, Consul's catalog, allocation. Each learns
 * of a change as late as the real one may, and a request fails when it is sent to something that no longer runs.
 */
export class ModelIngress {
  /** The requests so far, by the instance that answered. */
  readonly answered = new Map<string, number>();
  /** Why each of the others failed. */
  readonly failures: string[] = [];
  readonly #cluster: ModelCluster;
  readonly #job: string;
  readonly #tell: (who: string, text: string) => void;
  readonly #targets = new Map<string, TargetHealth>();
  #routes: readonly { readonly instance: string; readonly allocation: string }[] = [];
  #turn = 0;
  #isStopped = false;

  constructor(cluster: ModelCluster, job: string, tell: (who: string, text: string) => void) {
    this.#cluster = cluster;
    this.#job = job;
    this.#tell = tell;
    this.every(0.25, () => this.#registerServices());
    this.every(ROUTES_SECONDS, () => this.#readCatalog());
    this.every(INGRESS_TIMINGS.checkSeconds, () => this.#checkTargets());
  }

  /** The instances that the load balancer sends requests to. */
  get healthy(): string[] {
    return [...this.#targets].flatMap(([id, { isHealthy }]) => (isHealthy ? [id] : []));
  }

  get routes(): number {
    return this.#routes.length;
  }

  /** Sends one request, round robin at both hops. */
  request(): void {
    const turn = this.#turn++;
    const target = this.healthy[turn % this.healthy.length];
    const route = this.#routes[turn % this.#routes.length];
    if (!target || this.#running(target, TRAEFIK.id).length === 0) {
      this.failures.push("the load balancer reached no Traefik");
    } else if (
      !route ||
      !this.#running(route.instance, this.#job).some(({ id }) => id === route.allocation)
    ) {
      this.failures.push(`Traefik reached no ${this.#job}`);
    } else {
      this.answered.set(route.instance, (this.answered.get(route.instance) ?? 0) + 1);
    }
  }

  /** Repeats an action until `stop`. */
  every(seconds: number, action: () => void): void {
    this.#cluster.aws.clock.in(seconds, () => {
      if (this.#isStopped) return;
      action();
      this.every(seconds, action);
    });
  }

  stop(): void {
    this.#isStopped = true;
  }

  #running(instance: string, name: string) {
    return this.#cluster
      .running(instance)
      .filter(({ job, clientStatus }) => job.id === name && clientStatus === "running");
  }

  /** Those that Nomad has not told to stop. */
  #staying(instance: string, name: string) {
    return this.#running(instance, name).filter(({ desiredStatus }) => desiredStatus === "run");
  }

  /** As Nomad's clients do: a service is deregistered before its shutdown delay begins. */
  #registerServices(): void {
    const { members } = this.#cluster.consul;
    for (const agent of members.agents.values()) {
      const service = { name: this.#job, port: 8000, tags: ["traefik.enable=true", "metrics"] };
      const services = this.#staying(agent.name, this.#job).map(({ id }) => ({ ...service, id }));
      if (isDeepStrictEqual(services, agent.services)) continue;
      agent.services = services;
      members.syncIn(agent, [0, 1]);
    }
  }

  #readCatalog(): void {
    const routes = [...this.#cluster.consul.catalog.entries.values()].flatMap((entry) =>
      [...entry.services.values()]
        .filter(({ name }) => name === this.#job)
        .map(({ id }) => ({ instance: entry.name, allocation: id })),
    );
    if (isDeepStrictEqual(routes, this.#routes)) return;
    this.#routes = routes;
    this.#tell(
      "Traefik",
      `finds ${this.#job} in Consul on ${routes.map(({ instance }) => instance).join(", ")}`,
    );
  }

  #checkTargets(): void {
    for (const id of this.#cluster.consul.members.agents.keys()) {
      const health = this.#targets.getOrInsertComputed(id, () => new TargetHealth());
      if (!health.record(this.#staying(id, TRAEFIK.id).length > 0)) continue;
      this.#tell(
        "load balancer",
        `Traefik on ${id} ${health.isHealthy ? "gets" : "fails /ping and gets no more"} requests`,
      );
    }
  }
}
