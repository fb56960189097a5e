import { jobName, parentOf } from "../../core/cluster/job-names.ts";
import { isHybrid } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { next } from "../../core/engine/engine.ts";
import { readAllocations } from "../../core/nodes/node.ts";
import type { HealPass, HealStep } from "./state.ts";
import { noteDiskExplained } from "./state.ts";

/** What infra/machines/report-disk.sh writes to the console. Run Command does not work on a full disk. */
const REPORT = /drover: the largest allocation is ([0-9a-f]{8}), with (\d{1,9}) of (\d{1,9}) MB/g;

/**
 * An allocation is blamed only if it has at least this share of the used space. Below this share, images or host
 * volumes have filled the disk.
 */
const MIN_SHARE = 0.25;

/** A job that fills a second disk within this time is going to fill a third. */
const REPEAT_SECONDS = 86_400;

/** Names the largest allocation on a full disk, and reports its job if the job has filled another node's disk before. */
export const explainDisk: HealStep = {
  name: "explain the full disk",
  isOptional: true,
  async run(pass) {
    const { node, healing, ports, record } = pass;
    if (pass.verdict.name !== "disk-full" || healing.isDiskExplained) return next;
    if (!node || isHybrid(record.nodeId)) return next;
    const output = (await ports.compute.consoleOutput(pass.instanceId)) ?? "";
    const [, id, megabytes, used] = [...output.matchAll(REPORT)].at(-1) ?? [];
    const largest =
      id && (await readAllocations(pass, node.id)).find((each) => each.id.startsWith(id));
    if (!largest) return next;
    const job = jobName({ ...largest, jobId: parentOf(largest.jobId) });
    const isCause = Number(megabytes) >= MIN_SHARE * Number(used);
    if (pass.mode === "act" && isCause) await reportRepetition(pass, job);
    pass.saw(`job ${job} has the largest allocation, ${id}: ${megabytes} of ${used} MB`);
    noteDiskExplained(pass);
    return next;
  },
};

async function reportRepetition(pass: HealPass, job: string): Promise<void> {
  const { ports, record, now } = pass;
  const { nodeId, group } = record;
  const nodes = (await ports.filledDisks?.add(job, nodeId, REPEAT_SECONDS)) ?? [];
  if (nodes.length < 2) return;
  ports.metrics.count(METRICS.jobFillsDisks);
  const why = `job ${job} has filled the disks of ${listed(nodes)} within a day`;
  pass.saw(why);
  await ports.outcomes.report({ finding: "job-fills-disks", group, why, at: now });
}
