import { afterAll, beforeAll, describe } from "vitest";
import { bulkReadsContract } from "./bulk-reads.ts";
import type { Cluster } from "./clusters.ts";
import { collectionContract } from "./collection.ts";
import { deploymentsContract } from "./deployments.ts";
import { detailsContract } from "./details.ts";
import { drainContract, lossContract } from "./drain.ts";
import { causesContract, failuresContract } from "./failures.ts";
import { groupsContract } from "./groups.ts";
import { introductionContract, smokeContract } from "./joining.ts";
import { accessContract, nodeContract, surveyContract } from "./nodes.ts";
import { probesContract } from "./probes.ts";
import { repairsContract } from "./repairs.ts";
import { rollingContract } from "./rolling.ts";
import { nomadAclTokenContract, nomadKeysContract, nomadVariableContract } from "./rotation.ts";
import { schedulingContract } from "./scheduling.ts";
import { settingsContract } from "./settings.ts";
import { systemJobsContract } from "./system-jobs.ts";
import { taskStatesContract } from "./task-states.ts";
import { volumesContract } from "./volumes.ts";

/** Each part has a cluster of its own. Losses come last: the clients do not come back. */
const PARTS = {
  "nodes and tokens": [
    nodeContract,
    accessContract,
    surveyContract,
    introductionContract,
    nomadAclTokenContract,
    nomadKeysContract,
    nomadVariableContract,
    smokeContract,
    collectionContract,
  ],
  jobs: [settingsContract, groupsContract, schedulingContract, detailsContract],
  volumes: [bulkReadsContract, failuresContract, volumesContract],
  tasks: [probesContract, causesContract, taskStatesContract],
  drains: [systemJobsContract, drainContract],
  losses: [rollingContract, lossContract],
  "failed deployments": [repairsContract, deploymentsContract],
};

/**
 * What Drover relies on in Nomad, as tests that a real Nomad and the model both have to pass. All go
 * through Drover's own client over HTTP.
 * @param concurrent runs the parts side by side, which needs a `setup` that starts a new cluster each time.
 */
export function nomadContract(
  name: string,
  setup: () => Promise<Cluster>,
  { concurrent = false } = {},
): void {
  for (const [part, contracts] of Object.entries(PARTS)) {
    describe(`Nomad contract: ${name}`, { concurrent }, () => {
      describe(part, { concurrent: false }, () => {
        let cluster: Cluster;
        beforeAll(async () => {
          cluster = await setup();
        });
        afterAll(() => cluster?.stop());

        for (const contract of contracts) contract(() => cluster);
      });
    });
  }
}
