import type { NomadServer } from "../../core/cluster/ports/cluster.ts";
import { METRICS } from "../../core/contracts/names.ts";
import type { SweepMemory } from "../../core/contracts/stored/sweep-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { addressOf } from "../../core/nodes/raft-peers.ts";
import type { Faults } from "./faults.ts";
import type { SweepPorts } from "./ports.ts";
import type { Survey } from "./survey.ts";
import type { TryCall } from "./sweeper.ts";

type RaftState = Pick<SweepMemory, "loneVoters" | "raftPeers">;

/** Autopilot needs up to 41 s to remove a dead server. */
const DEAD_VOTER_SECONDS = 50;

/**
 * Finds voting Nomad servers whose address belongs to no running instance, and reports each once if that lasts. Also notes
 * which of the groups' own instances are servers.
 * @returns the state for the next sweep.
 */
export async function checkVoters(
  { members }: Survey,
  servers: readonly NomadServer[] | undefined,
  { loneVoters: former, raftPeers: formerPeers }: RaftState,
  faults: Faults,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<RaftState> {
  const before = { loneVoters: former, raftPeers: formerPeers };
  if (!servers) return before;
  const addresses = [...new Set(servers.map(addressOf))];
  const inUse = await tryCall("the servers' instances", () =>
    ports.instances.addressesInUse(addresses),
  );
  if (!inUse) return before;
  const loneVoters: SweepMemory["loneVoters"][number][] = [];
  // If EC2 knows none of the servers, they run outside EC2, and nothing is reported.
  const voters = inUse.size > 0 ? servers.filter(({ voter }) => voter) : [];
  for (const server of voters.filter((each) => !inUse.has(addressOf(each)))) {
    const address = addressOf(server);
    const known = former.find((each) => each.address === address);
    const at = ports.clock.now();
    const since = known?.since ?? at;
    loneVoters.push({ address, since });
    if (secondsBetween(since, at) < DEAD_VOTER_SECONDS) continue;
    ports.metrics.count(METRICS.voterWithoutInstance);
    faults.add({
      finding: "raft-voter-without-instance",
      subject: server.name || server.address,
      why: `Nomad's server ${server.name || "without a name"} (${server.address}) is a voter in raft, but no running instance has its address`,
      command: "nomad operator raft list-peers",
    });
  }
  const seen = new Set([...(formerPeers ?? []), ...[...inUse.values()].flat()]);
  const raftPeers = [...seen].filter((id) => members?.has(id) ?? true);
  return { loneVoters, raftPeers: raftPeers.length > 0 ? raftPeers : undefined };
}
