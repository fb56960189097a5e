import * as z from "zod";
import { InstanceId } from "../ids.ts";
import { Instant } from "../util/time.ts";
import type { RunningVersions } from "../versions.ts";
import { PRODUCTS } from "./snapshots.ts";

/** The item into which drain-server writes the result of its check, every minute. */
export const SERVER_HEALTH_ITEM = { pk: "control", sk: "servers" } as const;

export const SERVER_PROTECTION_ITEM = { pk: "control", sk: "server-protection" } as const;

/** The servers that Drover protects from scale-in, since it has taken a replacement back. Stored before they are protected. */
export const ServerProtection = z.object({
  ids: z.array(InstanceId).readonly(),
  at: Instant,
  /** The ids stay listed for a while, since a pass may have read the group before the release. */
  isReleased: z.boolean().optional(),
});
export type ServerProtection = z.output<typeof ServerProtection>;

const AgentHealth = z.object({
  /** The agent's role in Raft. Unknown while there is no leader. */
  role: z.enum(["leader", "voter", "non-voter"]).optional(),
  /** Why the agent is not a healthy voter, such as `its Vault does not answer`. */
  problem: z.string().optional(),
  /** The agent's API responds. */
  answers: z.boolean().optional(),
  version: z.string().optional(),
});

/** The health of the servers of a cluster that Drover has created, as seen from inside the VPC. */
export const ServerHealth = z.object({
  at: Instant,
  /** The desired number of servers. */
  wanted: z.number(),
  products: z
    .array(
      z.object({
        product: z.enum(PRODUCTS),
        /** How many of the voters are healthy. If `why` is set, `healthy` and `voters` are 0. */
        healthy: z.number(),
        voters: z.number(),
        leader: z.string().optional(),
        /** Why the product's Raft configuration can't be read, such as `Vault has no leader`. */
        why: z.string().optional(),
        /** Set with `why`, unless the servers only reject Drover's request. */
        outage: z.enum(["sealed", "no-leader", "no-answer"]).optional(),
        /** The versions that the product's live clients run. */
        clientVersions: z.array(z.string()).readonly().optional(),
      }),
    )
    .readonly(),
  servers: z
    .array(
      z.object({
        instanceId: InstanceId,
        lifecycleState: z.string(),
        /** The server has been in service. Unknown while EC2 or Auto Scaling is unavailable. */
        hasData: z.boolean().optional(),
        address: z.string().optional(),
        /** What is wrong with the machine, such as a full disk. */
        problem: z.string().optional(),
        agents: z.record(z.enum(PRODUCTS), AgentHealth),
      }),
    )
    .readonly(),
});
export type ServerHealth = z.output<typeof ServerHealth>;

/** The versions of the clients, and of the servers that have been in service. */
export function runningVersions({ servers, products }: ServerHealth): RunningVersions {
  return {
    servers: servers.flatMap(({ hasData, agents }) =>
      PRODUCTS.flatMap((product) => {
        const { version, role } = agents[product];
        return version && (hasData ?? role) ? [{ [product]: version }] : [];
      }),
    ),
    clients: products.flatMap(({ product, clientVersions = [] }) =>
      clientVersions.map((version) => ({ [product]: version })),
    ),
  };
}
