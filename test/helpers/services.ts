import { plusSeconds } from "../../local/clock.ts";
import { Runbooks } from "./runbooks.ts";

/** A small cluster whose first node is drained, seen from its services. */
export class Services extends Runbooks {
  /** One in which all copies of a job run on the first node, and the other nodes are empty. */
  static async packed(job, options = {}) {
    const world = new Services(options);
    await world.clock.advance(1);
    const others = world.instances.slice(1).map((id) => world.node(id));
    for (const node of others) world.nomad.writes.setEligibility(node, false);
    await world.startWork(job);
    for (const node of others) world.nomad.writes.setEligibility(node, true);
    return world;
  }

  get nomad() {
    return this.cluster.nomad;
  }

  /** Starts a runbook such as "Drain Nodes" for the first node. */
  askFor(verb, detail = {}) {
    return this.ask(`${verb} Nodes`, { nodes: [this.first], ...detail });
  }

  /** @returns a function that tells how few copies have served at any moment since. */
  watch(jobId) {
    let fewest = Number.POSITIVE_INFINITY;
    const look = () => {
      fewest = Math.min(fewest, this.nomad.serving(jobId).length);
      return fewest;
    };
    this.nomad.onAllocationChange(look);
    return look;
  }

  /** No copy that does not serve yet will ever pass its checks. */
  failNewCopies() {
    const all = () => [...this.nomad.state.allocations.values()];
    const known = new Set(all().filter((each) => this.nomad.serves(each)));
    const spoil = () => {
      for (const each of all()) if (!known.has(each)) this.nomad.setFailing(each);
    };
    spoil();
    this.nomad.onAllocationChange(spoil);
  }

  retireIn(seconds) {
    const notBefore = plusSeconds(this.clock.now(), seconds);
    this.cluster.aws.ec2.schedule(this.first, { code: "instance-retirement", notBefore });
  }
}
