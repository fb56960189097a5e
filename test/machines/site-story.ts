import { beforeAll, describe } from "vitest";
import { awaitCluster } from "./story/cluster.ts";
import { absence, joining, update } from "./story/site-machines.ts";
import { cutLink, overflow, siteServices } from "./story/site-services.ts";

// A site with two machines, whose node pool it shares with an empty group in AWS. The second machine is away in the middle.
beforeAll(awaitCluster);

describe("joining", joining);
describe("a machine goes away", absence.begin);
describe("services", siteServices);
describe("overflow", overflow);
describe("a cut link", cutLink);
describe("the machine returns", absence.end);
describe("an update and a removal", update);
