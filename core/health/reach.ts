import type { NomadNode } from "../cluster/ports/cluster.ts";
import type { Probe } from "../cluster/ports/index.ts";
import type { Subject } from "../cluster/subject.ts";
import type { Group } from "../contracts/config/groups.ts";
import { SITE_PORTS } from "../contracts/config/platform-parts.ts";
import { networksOf } from "../contracts/events/event-schemas.ts";
import { isHybrid } from "../contracts/ids.ts";

/*
 * Whether the VPC reaches a machine outside AWS. Heartbeats can't show that, because they use a connection that the machine
 * opens.
 */

/**
 * The first of a machine's addresses that is within its site. The machine reports its addresses itself, so an address outside
 * the site is not trusted, and never probed.
 */
export function addressAt(
  group: Pick<Group, "site"> | undefined,
  claimed: readonly (string | null | undefined)[],
): string | undefined {
  const network = group?.site && networksOf([group.site.cidr]);
  return claimed.find((each): each is string => Boolean(each && network?.has(each)));
}

/** Whether the machine's task ports are unreachable. Its agents may still respond. */
export async function areTasksBlocked(probe: Probe, address: string): Promise<boolean> {
  return (await probe(address, SITE_PORTS.tasks)) === "blocked";
}

/** Whether no port responds. Call `areTasksBlocked` first, since the agents log every connection that sends nothing. */
export async function isUnreachable(probe: Probe, address: string): Promise<boolean> {
  const results = await Promise.all(Object.values(SITE_PORTS).map((port) => probe(address, port)));
  return results.every((result) => result === "blocked");
}

/** The ports and port ranges that a firewall has to allow, as text for messages. */
export const PORT_NAMES: Readonly<Record<keyof typeof SITE_PORTS, string>> = {
  nomad: `${SITE_PORTS.nomad} (Nomad)`,
  consul: `${SITE_PORTS.consul} (Consul)`,
  tasks: `${SITE_PORTS.tasks} to 32000 (tasks)`,
};

/**
 * The names of the ports that don't answer.
 * @param agentsListen the agents are known to run on their usual ports, so a refused connection on those ports means a firewall.
 */
export async function blockedPorts(
  probe: Probe,
  address: string,
  agentsListen: boolean,
): Promise<string[]> {
  const found = (["nomad", "consul", "tasks"] as const).map(async (name) => {
    const result = await probe(address, SITE_PORTS[name]);
    const isRejected = result === "refused" && agentsListen && name !== "tasks";
    return result === "blocked" || isRejected ? [PORT_NAMES[name]] : [];
  });
  return (await Promise.all(found)).flat();
}

/**
 * The address at which to probe a machine outside AWS. Undefined for an EC2 instance, or if no reported address is in the
 * site.
 */
export async function addressToProbe(
  subject: Subject,
  node?: NomadNode,
): Promise<string | undefined> {
  const { config, ports, instanceId } = subject;
  if (!isHybrid(instanceId)) return undefined;
  const group = config.groups.find(({ name }) => name === subject.group);
  const machine = await ports.compute.instance(instanceId);
  return addressAt(group, [...(node?.hosts ?? []), machine?.privateIpAddress]);
}
