import type { NomadServer } from "../cluster/ports/cluster.ts";
import type { Subject } from "../cluster/subject.ts";

/** Continues an instance's name. */
export const IS_RAFT_PEER =
  "is also a Nomad server, which Drover never terminates. To replace it by hand, add a server, wait until nomad operator raft list-peers shows that as a voter, and terminate this instance in its group";

/**
 * Whether the instance is one of the servers of an attached cluster. Autopilot soon removes a dead server from raft, so an instance
 * that a sweep has seen there counts too.
 * @throws {PortError} if the peers can't be read, since no answer does not mean "no peer".
 */
export async function isRaftPeer({ config, ports, instanceId }: Subject): Promise<boolean> {
  if (config.cluster) return false;
  const [{ raftPeers = [] }, servers, instance] = await Promise.all([
    ports.control.lastSweep(),
    ports.nomad.recentServers(),
    ports.compute.instance(instanceId),
  ]);
  return (
    raftPeers.includes(instanceId) ||
    servers.some((server) => addressOf(server) === instance?.privateIpAddress)
  );
}

/** A server's IP address. */
export function addressOf({ address }: NomadServer): string {
  return address.replace(/:\d+$/, "").replace(/^\[(.*)\]$/, "$1");
}
