import { afterEach, describe, expect, test } from "vitest";
import { NomadNodeId } from "../../../core/contracts/ids.ts";
import { allocationsOf, type Cluster } from "./clusters.ts";
import { clientOf, runOn, stopJob, tidyUp } from "./jobs.ts";

const JOBS = ["contract-gc-a", "contract-gc-b", "contract-gc-c"] as const;
const NOT_TESTED = "\n*** NOT TESTED: adding a client to a Nomad that was not started here\n";

/** When a client destroys the directory of an allocation that has ended. It adds clients, so it comes last. */
export function collectionContract(cluster: () => Cluster): void {
  describe("the garbage collector", () => {
    let nodes: Cluster["nodes"] | undefined;
    afterEach(() => nodes && tidyUp({ ...cluster(), nodes }, JOBS));

    async function clientWith(limits: Record<string, number>, jobs: readonly string[]) {
      const node = await cluster().addNode?.(limits);
      if (!node) return console.warn(NOT_TESTED);
      nodes = [...(nodes ?? cluster().nodes), node];
      const running = jobs.map((id) => ({ id }));
      await runOn({ ...cluster(), nodes }, node, running);
      const nomad = clientOf(cluster(), await cluster().createToken("drover"));
      return {
        collection: () => nomad.diskCollection(node.id),
        /** Stops a job. @returns whether its directory is there. */
        async stop(job: string) {
          const read = async () => (await allocationsOf(nomad, node, job))[0];
          await stopJob(cluster(), job);
          await cluster().until(async () => (await read())?.clientStatus === "complete", 15);
          const id = (await read())?.id ?? "";
          return () => cluster().hasDirectory(id);
        },
      };
    }

    test("destroys what ends above gc_max_allocs, and keeps what ends at that limit", async () => {
      const client = await clientWith({ gc_max_allocs: 2 }, JOBS);
      if (!client) return;
      expect(await client.collection()).toMatch(/runs 3 allocations, above its gc_max_allocs of 2/);
      const hasFirst = await client.stop(JOBS[0]);
      await cluster().until(async () => !(await hasFirst()), 5);

      expect(await client.collection()).toBeUndefined();
      const hasSecond = await client.stop(JOBS[1]);
      await client.stop(JOBS[2]);
      expect(await hasSecond()).toBe(true);
    });

    test.each(["gc_disk_usage_threshold", "gc_inode_usage_threshold"])(
      "destroys what ends above %s",
      async (setting) => {
        const client = await clientWith({ [setting]: 0.0001 }, [JOBS[0]]);
        if (!client) return;
        expect(await client.collection()).toContain(`above its ${setting} of 0.0001`);
        const hasDirectory = await client.stop(JOBS[0]);
        await cluster().until(async () => !(await hasDirectory()), 5);
      },
    );

    test("can't be judged for a client that does not answer", async () => {
      const nobody = NomadNodeId.parse("00000000-0000-4000-8000-000000000000");
      await expect(clientOf(cluster()).diskCollection(nobody)).rejects.toMatchObject({
        system: "nomad",
      });
    });
  });
}
