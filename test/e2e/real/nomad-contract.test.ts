import { startOwnCluster } from "../../contract-suites/nomad/clusters.ts";
import { nomadContract } from "../../contract-suites/nomad/index.ts";
import { program } from "../machinery/programs.ts";

nomadContract("a real Nomad", () => startOwnCluster(program("nomad")), { concurrent: true });
