import { batchRunsContract } from "../../contract-suites/nomad/batch-runs.ts";
import { startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { nomadContract } from "../../contract-suites/nomad/index.ts";
import { program } from "../machinery/programs.ts";

nomadContract("a real Nomad", () => startOwnCluster(program("nomad")), { concurrent: true });
batchRunsContract("a real Nomad", "1.11", () => startOwnCluster(program("nomad")));
batchRunsContract("a real Nomad", "1.7", () => startOwnCluster(program("existing-nomad")));
