import { GetCommand } from "@aws-sdk/lib-dynamodb";
import type { ServerKind } from "../core/clients/http/variables.ts";
import { isInService } from "../core/contracts/lifecycle.ts";
import { describeLostQuorum, describeStaleHealth } from "../core/contracts/server-outage.ts";
import type { FirstStartItem } from "../core/contracts/stored/first-start.ts";
import {
  runningVersions,
  SERVER_HEALTH_ITEM,
  ServerHealth,
} from "../core/contracts/stored/server-health.ts";
import { PRODUCTS, TITLES } from "../core/contracts/stored/snapshots.ts";
import { CODES, type SweepReport } from "../core/contracts/stored/table.ts";
import { counted } from "../core/contracts/util/text.ts";
import { distinctVersions } from "../core/contracts/versions.ts";
import { fromStored } from "../core/engine/stored.ts";
import type { TableConnection } from "./sources/table.ts";

/**
 * Each server's health in each product, as drain-server last stored it. Reading it needs no route to the servers.
 * @returns undefined for an attached cluster, and before the first check.
 */
export async function readServerHealth(db: TableConnection): Promise<ServerHealth | undefined> {
  const command = new GetCommand({ TableName: db.table, Key: SERVER_HEALTH_ITEM });
  const { Item } = await db.documents.send(command);
  return Item && fromStored(ServerHealth, Item);
}

/** All that is wrong with a server: first with its machine, then with its agents. */
export function problemsOf({ problem, agents }: ServerHealth["servers"][number]): string[] {
  const all = [problem, ...PRODUCTS.map((product) => agents[product].problem)];
  return [...new Set(all.filter((each) => each !== undefined))];
}

/** A sentence for each product without a leader, and for each server in service that has a problem. */
export function serverProblems(health: ServerHealth, now: Date): string[] {
  const stale = describeStaleHealth(health, now);
  if (stale) return [stale];
  const ofServers = health.servers.filter(isInService).flatMap((server) => {
    const problems = problemsOf(server);
    return problems.length > 0 ? [`server ${server.instanceId}: ${problems.join(", ")}`] : [];
  });
  const lost = describeLostQuorum(health);
  return [
    ...(lost ? [`${lost}: run "drover recover"`] : []),
    ...health.products.flatMap(({ why }) => why ?? []),
    ...ofServers,
  ];
}

/** Such as `servers Vault 2.0.1, Nomad 1.11.3; clients Nomad 1.11.2 and 1.11.3`. Empty if none is known. */
export function describeVersions(health: ServerHealth): string {
  const { servers, clients = [] } = runningVersions(health);
  const parts = Object.entries({ servers, clients }).flatMap(([role, machines]) => {
    const known = PRODUCTS.flatMap((product) => {
      const versions = distinctVersions(machines, product).join(" and ");
      return versions ? `${TITLES[product]} ${versions}` : [];
    });
    return known.length > 0 ? `${role} ${known.join(", ")}` : [];
  });
  return parts.join("; ");
}

/** Whether a new cluster's first start has begun and not finished. Until it has, Drover lacks its tokens. */
export function isFirstStartPending(start: FirstStartItem | undefined): boolean {
  return start !== undefined && !start.completedAt && start.waiting?.code !== CODES.setUp;
}

/** What the function first-start is working on. */
export function startTitle(start: FirstStartItem | undefined): string {
  if (start?.restoring) return "The restore";
  return start?.completedAt ? "The check of the servers" : "The first start";
}

export type Peers = NonNullable<SweepReport["servers"]>;

export const KINDS = ["nomad", "consul", "vault"] as const satisfies ServerKind[];

export function quorumOf(peers: Peers): {
  readonly text: string;
  readonly tone: "ok" | "warn" | "bad";
} {
  const voters = peers.filter(({ voter }) => voter);
  const healthy = voters.filter((peer) => peer.healthy).length;
  const spare = healthy - (Math.floor(voters.length / 2) + 1);
  const count = `${healthy} of ${counted(voters.length, "voter")} healthy`;
  if (spare < 0) return { text: `${count}: no quorum`, tone: "bad" };
  return {
    text: `${count}, ${spare || "none"} may fail`,
    tone: healthy < voters.length ? "warn" : "ok",
  };
}
