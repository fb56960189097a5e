import type { MachineImage } from "../../local/machines/world.ts";
import { CLIENTS, teamCluster } from "./team-cluster.ts";

export const CHECKED_IN_CONSUL = {
  id: "web",
  count: 2,
  check: "consul",
  distinctHosts: true,
  warmUpSeconds: 30,
} as const;

/**
 * A team's five instances with Consul and healing. Nomad's nodes are named after their hosts.
 * @param agents how the machines run Consul. By default an agent has the name of its Nomad node.
 */
export async function teamWithConsul(agents: MachineImage = {}) {
  const team = await teamCluster({ maxSize: 7, desiredCapacity: 5 }, [CLIENTS], agents);
  const { world, nomad, clock } = team;
  const agentOf = (id: string) =>
    world.consul.members.agents.get(world.machines.find(id).consul.name);
  /** The replicas that serve, and that a client finds in Consul. */
  const reachable = (job: string) =>
    nomad.serving(job).filter(({ nodeId }) => {
      const agent = agentOf(world.instanceOf(nodeId));
      return agent?.running && agent.status === "alive";
    });
  return {
    ...{ ...team, agentOf, reachable },
    instancesOf: (job: string) => nomad.serving(job).map(({ nodeId }) => world.instanceOf(nodeId)),
    terminated: () => team.old.filter((id) => team.aws.ec2.find(id)?.state !== "running"),
    /** Lets the time pass. @returns the seconds in which no client could reach the job. */
    async secondsDown(job: string, seconds: number) {
      let down = 0;
      for (let passed = 0; passed < seconds; passed += 5) {
        await clock.advance(5);
        if (reachable(job).length === 0) down += 5;
      }
      return down;
    },
  };
}
