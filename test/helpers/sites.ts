import { Group } from "../../core/contracts/config/groups.ts";
import { Site, siteGroup } from "../../core/contracts/config/platform-parts.ts";
import { isHybrid } from "../../core/contracts/ids.ts";
import { NODE, Scaling, type ScalingOptions } from "./scaling.ts";
import { GROUP } from "./scenario.ts";

export function siteNamed(name: string, fields = {}): Group {
  return Group.parse(siteGroup("drover", Site.parse({ name, cidr: "192.0.2.0/24", ...fields })));
}

/** A site with two machines, which shares its pool with a group that follows its jobs. */
export class SharedPool extends Scaling {
  readonly site = siteNamed("berlin", { nodePool: "default" });
  readonly atSite: string[];

  constructor({ policies, machines = 2, ...options }: ScalingOptions & { machines?: number } = {}) {
    const own = { name: GROUP, capacity: {}, disruption: { singleReplica: "auto" }, ...policies };
    const groups = [own, siteNamed("berlin", { nodePool: "default" })];
    super({ ...options, config: { groups, ...options.config } });
    const image = { datacenter: "berlin", resources: NODE };
    this.atSite = Array.from({ length: machines }, (_, n) =>
      this.cluster.addAtSite(this.site.name, `192.0.2.${n + 1}`, image),
    );
  }

  setLink(isUp: boolean): Promise<void> {
    return this.cluster.setLink(this.site.name, isUp);
  }

  /** How many replicas of a job serve at the site, and in AWS. */
  places(job = "web"): [atSite: number, inAws: number] {
    const all = this.cluster.nomad.serving(job).filter((each) => each.desiredStatus === "run");
    const there = all.filter(({ nodeName }) => isHybrid(nodeName)).length;
    return [there, all.length - there];
  }
}
