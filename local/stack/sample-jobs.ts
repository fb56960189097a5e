import { isHybrid } from "../../core/contracts/ids.ts";
import { LOCAL_STACK } from "../../core/contracts/local-stack.ts";
import { plusSeconds } from "../clock.ts";
import type { ModelCluster } from "../cluster.ts";
import type { JobInput } from "../nomad/job.ts";

/**
 * Gives `drover local` services to look at: two healthy ones, a crash loop, a pair on one node, a job without capacity,
 * and one that blocks a drain. The last instance has those that are bound to a node.
 */
export function registerSampleJobs(cluster: ModelCluster): void {
  const { nomad, aws } = cluster;
  const instance = [...(aws.autoScaling.groups()[0]?.members.keys() ?? [])].at(-1);
  const last = instance === undefined ? undefined : nomad.node(cluster.nodeId(instance));
  const run = (job: JobInput, minutesAgo = 0) =>
    nomad.registerJob(
      { nodePool: last?.nodePool ?? "default", ...job },
      plusSeconds(nomad.state.now(), -60 * minutesAgo),
    );
  const stdout = ["listening on :8080", "GET /health 200 1ms", "GET /cart 200 14ms"];
  const web = {
    group: "app",
    check: true,
    stopTakesSeconds: 2,
    logs: { stdout },
    tags: ["traefik.enable=true"],
  };
  const meta = { drover_single_replica: "restart" };
  // Its charts show these deployments.
  for (const minutesAgo of [6_000, 500, 35]) run({ ...web, id: "web", count: 4 }, minutesAgo);
  run({ id: "logs", group: "agent", type: "system", stopTakesSeconds: 2 });
  run({ id: LOCAL_STACK.brokenSamples.unplaced, group: "worker", memoryMb: 512_000 });
  run({
    id: LOCAL_STACK.brokenSamples.crashing,
    group: "app",
    meta,
    crash: { afterSeconds: 2, isOutOfMemory: true },
    restarts: { delaySeconds: 5 },
    healthyDeadlineSeconds: 10,
    logs: { stdout: ["loading the catalog into memory"], stderr: ["heap is at 298 of 300 MB"] },
  });
  const atSite = [...nomad.state.nodes.values()].find(({ name }) => isHybrid(name));
  if (atSite) run({ ...web, id: "kiosk", count: 2, nodePool: atSite.nodePool });
  const notes = { id: "notes", group: "db", meta, dockerVolumes: ["/srv/notes:/data"] };
  for (const job of [{ ...web, id: "api", count: 2 }, notes]) {
    run({ ...job, onlyNodeId: last?.id });
    // A version without the constraint leaves the allocations where they are.
    nomad.state.clock.in(1, () => run(job));
  }
}
