import { next } from "../../core/engine/engine.ts";
import { addressToProbe, blockedPorts } from "../../core/health/reach.ts";
import { waitOrGiveUp } from "./checks.ts";
import { cordon } from "./cordon.ts";
import type { JoinStep } from "./state.ts";

/**
 * Waits until the VPC reaches a machine outside AWS. Before the introduction, this check detects a firewall that drops
 * packets. A firewall that rejects packets can be detected only once the agents listen.
 */
export const reachable: JoinStep = {
  name: "reachable",
  async run(pass) {
    const { node, config, ports, joining } = pass;
    const address = node || !joining.introduced ? await addressToProbe(pass, node) : undefined;
    if (!address) return next;
    const blocked = await blockedPorts(ports.probe, address, Boolean(node && config.cluster));
    if (blocked.length === 0) return next;
    // Before 2.0.3, Nomad's clients register as eligible.
    const cordoned = node?.eligible ? await cordon(pass) : next;
    if (cordoned.kind !== "next") return cordoned;
    const why = `the VPC does not reach ${address} on TCP ${blocked.join(", ")}`;
    return waitOrGiveUp(pass, `${why}: check its firewall and the route to its site`);
  },
};
