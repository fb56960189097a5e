import * as z from "zod";
import type { Variables } from "../../core/clients/http/variables.ts";
import { readRaft } from "../../core/clients/raft.ts";
import { compareVersions, DEPLOYMENT_GC } from "../../core/contracts/versions.ts";
import { answered } from "../../views/sources/answer.ts";
import { askServer } from "../../views/sources/servers.ts";
import { ok, type Result } from "./finding.ts";

const AgentSelf = z.object({
  config: z.object({ Server: z.object({ DeploymentGCThreshold: z.string() }) }),
});

/**
 * Names `deployment_gc_threshold` to a team whose servers honour it, unless the agent at
 * `NOMAD_ADDR` shows that it is set. Other checks report a Nomad that can't be asked.
 */
export async function checkDeploymentGc(variables: Variables): Promise<Result[]> {
  const [peers, agent] = await Promise.all([
    askServer("nomad", variables, (http) => readRaft("nomad", http), "raft"),
    askServer(
      "nomad",
      variables,
      (http) => http.read({ method: "GET", path: "/v1/agent/self" }, AgentSelf),
      "agent",
    ),
  ]);
  const versions = answered(peers)?.flatMap(({ version }) => version ?? []) ?? [];
  const isHonoured = (version: string): boolean =>
    compareVersions(version, DEPLOYMENT_GC.honouredFrom) >= 0;
  if (versions.length === 0 || !versions.every(isHonoured)) return [];
  const threshold = answered(agent)?.value.config.Server.DeploymentGCThreshold;
  if (threshold) return [ok(`Nomad remembers a failed deployment for ${threshold}`)];
  return [
    ok(
      "by default, Nomad forgets a failed deployment after an hour, and an uncordon then deploys that version again",
      `if your servers lack it, add server { deployment_gc_threshold = "${DEPLOYMENT_GC.threshold}" }`,
    ),
  ];
}
