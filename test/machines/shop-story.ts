import { beforeAll, describe, test } from "vitest";
import { awaitCluster } from "./story/cluster.ts";
import { expectImageUntilDiskFills, leaveImage } from "./story/images.ts";
import { probes } from "./story/probes.ts";
import { opening } from "./story/shop.ts";
import { disruptions } from "./story/shop-disruptions.ts";
import { nodeFaults, ownTrouble } from "./story/shop-faults.ts";

// A shop on two clients: one has the database, and the other all the rest.
beforeAll(awaitCluster);

// First, since Drover heals nothing until Nomad has had the same leader for six minutes.
describe("the probe", probes);
describe("the shop", opening);
test("a task ends, and leaves its image", leaveImage);
describe("the shop's own trouble", ownTrouble);
test("that image stays until the disk is 80% full", expectImageUntilDiskFills);
describe("faults of nodes", nodeFaults);
// Last, since it ends with a new leader.
describe("Drover's own disruptions", disruptions);
