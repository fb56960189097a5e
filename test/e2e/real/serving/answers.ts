import { createConsul } from "../../../../core/clients/consul/index.ts";
import { createNomad } from "../../../../core/clients/nomad/index.ts";
import { readServices } from "../../../../core/cluster/services.ts";
import { mayServe } from "../../../../core/disruption/moves.ts";
import { drover } from "../../../cli/in-process.ts";
import { until } from "../../../helpers/wait.ts";
import type { OracleCluster } from "./cluster.ts";

/**
 * The rows of `drover services --json`, by job. Of a job's task groups, the least healthy counts.
 * @param environment has the model of AWS, and `CONSUL_HTTP_ADDR` if Drover may read Consul.
 */
export async function listedBy({ real }: OracleCluster, environment: object) {
  const shell = { ...environment, NOMAD_ADDR: real.address, NOMAD_TOKEN: real.managementToken };
  const command = ["services", "--json", "--config", "examples/minimal.yaml"];
  // On a busy machine the command runs out of its time for Nomad's checks.
  const isRead = ({ jobId, unproven, restarts }) =>
    !jobId.includes("--nomad") || !unproven || restarts;
  const rows = await until(async () => {
    const { services } = JSON.parse((await drover(command, shell)).stdout);
    return services.every(isRead) && services;
  });
  return new Map(rows.toSorted((a, b) => b.healthy - a.healthy).map((row) => [row.jobId, row]));
}

/**
 * By job: whether a drain relies on its replica to keep the service up, and whether a drain protects the replica. Drains and their
 * dry runs read both with `readServices`.
 */
export async function seenByDrains({ real, consulAddress }: OracleCluster) {
  const ports = {
    nomad: createNomad({ address: real.address, token: async () => real.managementToken }),
    consul: createConsul({ address: consulAddress, token: async () => undefined }),
    metrics: { count() {} },
    // A drain relies on a replica only ten minutes after its last crash, and the situations last.
    clock: { now: () => new Date(Date.now() + 600_000) },
  };
  const seen = new Map();
  try {
    const all = (await Promise.all(real.nodeIds.map((id) => ports.nomad.allocations(id)))).flat();
    const wanted = all.filter(
      ({ desiredStatus, group }) => desiredStatus === "run" && group === "g",
    );
    for (const [jobId, own] of Map.groupBy(wanted, (each) => each.jobId)) {
      const [service] = await readServices({ ports }, own);
      const { healthy, checksError } = service;
      seen.set(jobId, {
        relies: healthy.length > 0,
        protects: mayServe(service).length > 0,
        checksError,
      });
    }
  } finally {
    ports.nomad.close();
    ports.consul.close();
  }
  return seen;
}
