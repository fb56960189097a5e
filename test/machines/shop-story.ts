import { beforeAll, describe } from "vitest";
import { awaitCluster } from "./story/cluster.ts";
import { probes } from "./story/probes.ts";
import { opening } from "./story/shop.ts";
import { nodeFaults, ownTrouble } from "./story/shop-faults.ts";

// A shop on two clients: one has the database, and the other all the rest.
beforeAll(awaitCluster);

// First, since Drover heals nothing until Nomad has had the same leader for six minutes.
describe("the probe", probes);
describe("the shop", opening);
describe("the shop's own trouble", ownTrouble);
describe("faults of nodes", nodeFaults);
