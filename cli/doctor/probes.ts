import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import { allNodes, NodeStub } from "../../core/clients/nomad/nodes.ts";
import { readProbeJob } from "../../core/clients/nomad/probes.ts";
import type { Group } from "../../core/contracts/config/groups.ts";
import { PROBE_META } from "../../core/contracts/probe.ts";
import { counted, quoted } from "../../core/contracts/util/text.ts";
import { askServer } from "../../views/sources/servers.ts";
import { ok, type Result, wrong } from "./finding.ts";

const ACCESS = { rights: "read-job and node:read", sockets: 1 };
const NO_PROBE_EFFECT =
  "without a probe, Drover never replaces a node for crashes or failing checks";

/**
 * Reports whether healing can probe a group's nodes, and how to add a probe. A missing probe is no fault, since the group
 * works without it. Nomad is queried only if NOMAD_ADDR is set.
 * @param isInstalled whether Drover has installed the group's machines.
 */
export async function checkProbe(
  group: Group,
  isInstalled: boolean,
  variables: Variables,
): Promise<Result[]> {
  const { enabled, probeJob } = group.heal;
  if (!enabled) return [];
  const queryNomad = async <Value>(read: (http: ApiHttp) => Promise<Value>) => {
    const result = await askServer("nomad", variables, read, ACCESS);
    return result.kind === "said" ? result : undefined;
  };
  if (probeJob) {
    const name = `job ${probeJob.id} in ${probeJob.namespace}`;
    const found = await queryNomad((http) => readProbeJob(http, probeJob));
    if (!found)
      return [ok(`heal.probeJob names ${name}. Set NOMAD_ADDR to check that the job exists`)];
    return found.value
      ? [ok(`${name} probes a node on which tasks fail`)]
      : [
          wrong(
            `${name} is not a sysbatch or parameterised job with one task group`,
            "see drover docs heal probe-a-node",
          ),
        ];
  }
  if (!isInstalled)
    return [
      ok(
        `its nodes have no probe: ${NO_PROBE_EFFECT}`,
        "set heal.probeJob: see drover docs heal probe-a-node",
      ),
    ];
  const advice = group.site
    ? "run drover node update for these machines"
    : `drover run roll-group ${quoted(group.name)}`;
  const lacking = await queryNomad((http) => countWithoutProbe(http, group.join.nodePool));
  if (!lacking)
    return [ok("Drover installs a probe on its machines. Set NOMAD_ADDR to check the nodes")];
  if (lacking.value === 0) return [ok("all nodes of its node pool have a probe")];
  return [
    ok(
      `the probe is missing on ${counted(lacking.value, "node")} of its node pool: ${NO_PROBE_EFFECT}`,
      advice,
    ),
  ];
}

async function countWithoutProbe(http: ApiHttp, nodePool: string): Promise<number> {
  const lacks = `Meta["${PROBE_META.key}"] not matches "^${PROBE_META.value}$"`;
  const filter = `NodePool == ${JSON.stringify(nodePool)} and ${lacks}`;
  const nodes = await allNodes(http, NodeStub, { filter, perPage: 1_000 });
  return nodes.filter(({ status }) => status === "ready").length;
}
