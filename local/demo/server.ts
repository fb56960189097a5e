import { PRODUCTS, TITLES } from "../../core/contracts/stored/snapshots.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { DEPLOYED } from "../../lambdas/runtime/compose.ts";
import { RealClock } from "../clock.ts";
import { ServerCluster } from "../servers/cluster.ts";
import type { Narrator, Subject } from "./narrator.ts";
import type { Ending, Story } from "./stage.ts";

/** A server is lost, its peer is removed, and its replacement becomes a voter. */
export const server: Story = {
  opening:
    "Three servers start. Each waits at its launch hook until it is a voter in Consul, Nomad and Vault.",
  shows: [
    [/^EC2: \S+ is (running|shutting-down)/, "the instance is $1"],
    [/^Drover: created the credentials/, "created the server's credentials"],
    [/^\w+: is a voter/, "is a voter"],
    [/^Drover: completed hook drover-launch/, "let the server go into service"],
    [/^Drover: (removed its raft peer from \w+)/, "$1"],
    [/^Drover: (\w+ the server \w+ DNS)/, "$1"],
  ],
  stage: { instances: 1, jobs: [] },

  async play(_stack, narrator) {
    const cluster = new ServerCluster(new RealClock(), {
      settings: {
        ec2: { pendingSeconds: 2, shuttingDownSeconds: 3 },
        autoScaling: { healthCheckSeconds: 8 },
      },
      // The narrator reads the journal from the table of the local stack.
      surround: (models) => ({ ...models, openTable: DEPLOYED.openTable }),
    });
    return loseServer(cluster, narrator).finally(cluster.stop);
  },
};

async function loseServer(cluster: ServerCluster, narrator: Narrator): Promise<Ending> {
  const first = cluster.serverIds();
  const id = first.at(-1) ?? "";
  const lost = follow(cluster, id, "server 3", narrator);
  await narrator.untilFinished(lost, "joined");
  await narrator.until("three servers vote", () => cluster.isComplete);
  await narrator.next(
    "Server 3 is lost. Once EC2 confirms that, Drover removes its raft peers, and admits a replacement.",
  );
  const lostAt = new Date();
  const secondsUntil = async (what: string, isSo: () => boolean) => {
    await narrator.until(what, isSo);
    return { [`loss to ${what}`]: secondsBetween(lostAt, new Date()) };
  };
  cluster.aws.ec2.terminate(id);
  const rafts = Object.values(cluster.servers.rafts);
  const removed = await secondsUntil("peers removed", () =>
    rafts.every(({ peers }) => !peers.has(id)),
  );
  const findReplacement = () => cluster.serverIds().find((each) => !first.includes(each));
  await narrator.until("a replacement is launched", () => findReplacement() !== undefined);
  const replacement = follow(cluster, findReplacement() ?? "", "replacement", narrator);
  const complete = await secondsUntil("three voters again", () => cluster.isComplete);
  await narrator.untilFinished(replacement, "joined");
  const removals = lost.lines.filter(({ text }) => text.startsWith("removed its raft peer"));
  if (removals.length < PRODUCTS.length) throw new Error("Drover has not removed all three peers");
  return {
    subjects: [lost, replacement],
    measured: { server: { ...removed, ...complete } },
    moral: "The cluster never lost its quorum, and can lose a server again.",
  };
}

/** Tells what EC2, the three products and Drover say about a server. */
function follow(
  { aws, servers }: ServerCluster,
  id: string,
  name: string,
  narrator: Narrator,
): Subject {
  const subject = narrator.follow({ id, name, expected: [], troubles: () => servers.lostByDrover });
  aws.ec2.onStateChange((instance) => {
    if (instance.id === id) subject.tell("EC2", `${id} is ${instance.state}`);
  });
  for (const product of PRODUCTS) {
    servers.rafts[product].onNews((about, text) => {
      if (about === id) subject.tell(TITLES[product], text);
    });
  }
  return subject;
}
