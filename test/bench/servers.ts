import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import { setup } from "../e2e/machinery/programs.ts";
import { ServerGroup } from "../e2e/world/server-group.ts";
import { round } from "./measure.ts";

/**
 * Seconds from the death of a real server to the removal of its raft peers. The server leads Consul, so an election comes
 * first. Autopilot can't remove the peers: it keeps three voters, and no successor starts.
 */
export async function deadServer(): Promise<Record<string, unknown>[]> {
  await setup();
  const group = new ServerGroup(3);
  try {
    await group.start();
    const before = await Promise.all(PRODUCTS.map((product) => group.peers(product)));
    const dead = (await group.peers("consul")).find(({ leads }) => leads)?.id ?? "";
    group.aws.autoScaling.group("local-servers").suspended.add("Launch");
    group.aws.ec2.terminate(dead);
    const began = performance.now();
    return await Promise.all(
      PRODUCTS.map(async (product, index) => {
        await group.until("removal", async () => (await group.peers(product)).length === 2);
        const wasLeader = before[index]?.some(({ id, leads }) => id === dead && leads);
        return { product, wasLeader, seconds: round((performance.now() - began) / 1_000) };
      }),
    );
  } finally {
    await group.stop();
  }
}
