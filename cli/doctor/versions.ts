import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import * as z from "zod";
import { listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { readScalingGroup } from "../../core/clients/aws/scaling-group.ts";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import {
  type ClusterDeployment,
  groupName,
  serversGroup,
} from "../../core/contracts/config/cluster.ts";
import { runningVersions } from "../../core/contracts/stored/server-health.ts";
import { MINIMUM_ATTACHED_NOMAD, versionChangeRefusal } from "../../core/contracts/versions.ts";
import { describeVersions, readServerHealth } from "../../views/servers.ts";
import { describeMissingAnswer } from "../../views/sources/answer.ts";
import { openClient } from "../../views/sources/aws.ts";
import { askServer } from "../../views/sources/servers.ts";
import type { TableConnection } from "../../views/sources/table.ts";
import { ok, type Result, wrong } from "./finding.ts";

/** Names the running versions, and each group whose next instance would not fit them. */
export async function checkLaunchedVersions(
  config: ClusterDeployment,
  table: TableConnection,
  client = openClient(AutoScalingClient),
): Promise<Result[]> {
  const health = await readServerHealth(table);
  const running = health && runningVersions(health);
  if (!health || !running?.servers.length) return [];
  const servers = serversGroup(config);
  const pools = config.cluster.pools.map(({ name }) => groupName(config.name, name));
  const groups = (await listGroups(client, [servers, ...pools])).map(readScalingGroup);
  const problems = groups.flatMap(({ name, versions: wanted = {} }) => {
    const why = versionChangeRefusal({
      running,
      wanted,
      role: name === servers ? "servers" : "clients",
    });
    return why ? wrong(`${name}: ${why}`, "see drover docs upgrading refused-versions") : [];
  });
  return [ok(describeVersions(health)), ...problems];
}

/**
 * Whether an attached cluster's Nomad is new enough. The doctor has to work without a route to Nomad, so it is only a
 * note if Nomad can't be asked.
 */
export async function checkMinimumNomad(variables: Variables): Promise<Result[]> {
  const answer = await askServer("nomad", variables, isNomadTooOld);
  if (answer.kind === "said") return answer.value ? [NOMAD_TOO_OLD] : [];
  const text = `Drover needs Nomad ${MINIMUM_ATTACHED_NOMAD} or newer, which was not checked`;
  return [ok(text, describeMissingAnswer("Nomad", answer))];
}

export const UPGRADE_NOMAD = `upgrade Nomad's servers to ${MINIMUM_ATTACHED_NOMAD} or newer`;

/** What is wrong with a Nomad that `isNomadTooOld` has recognized. */
export const NOMAD_TOO_OLD = wrong(
  `Nomad's servers are older than ${MINIMUM_ATTACHED_NOMAD}, the oldest version that Drover supports. It still drains a node at its ` +
    "terminate hook, but restarts no agent and replaces no node, and voluntary drains such as Drain Nodes and rolls wait",
  UPGRADE_NOMAD,
);

/** Whether the servers list nodes without a node pool. Unlike their version, that needs only `node:read`. */
export async function isNomadTooOld(http: ApiHttp): Promise<boolean> {
  const found = await http.read(
    { method: "GET", path: "/v1/nodes", query: { per_page: "1" } },
    z.array(z.object({ NodePool: z.string().optional() })),
  );
  return found?.value.some(({ NodePool }) => NodePool === undefined) ?? false;
}
