// Drover's file has only one of the two groups of a node pool. EC2 announces a retirement, five days ahead.
import { expect, it } from "vitest";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { observedCluster } from "../helpers/observed.ts";

const IMAGE = { introductionPath: false, consul: false, defaultIneligible: false, bootSeconds: 20 };

/** The job runs on the retiring node, and with a second replica on the unmanaged node. */
async function retire(job: object, { hasSpareNodes = true, isOtherEligible = true } = {}) {
  const edit = (file: string) => file.replace(/^mode: observe/m, "mode: act");
  const group = { instances: hasSpareNodes ? 3 : 1, image: IMAGE };
  const { cluster, aws, nomad, clock, instances, history } = await observedCluster({ group, edit });
  const [own, ...spare] = instances;
  const setEligible = (ids: string[], eligible: boolean) =>
    ids.map((id) => nomad.state.updateNode(nomad.node(cluster.nodeId(id)), { eligible }));
  const addOther = () => cluster.addGroup({ name: "others", instances: 1, image: IMAGE });
  const early = hasSpareNodes && addOther();
  setEligible(spare, false);
  nomad.registerJob({ id: "api", check: true, ...job });
  await clock.advance(5);
  setEligible(spare, true);
  setEligible(early || addOther(), isOtherEligible);
  await clock.advance(120);
  expect(cluster.running(own).map(({ job }) => job.id)).toContain("api");

  const notBefore = addSeconds(clock.now(), 5 * 86_400);
  aws.ec2.schedule(own, { code: "instance-retirement", notBefore });
  await clock.advance(600);
  expect(cluster.killed).toEqual([]);
  return { state: aws.ec2.find(own)?.state, last: history(own).at(-1) };
}

const PAIR = { count: 2, distinctHosts: true };

it.each([
  ["a healthy replica on an unmanaged node lets the drain begin", PAIR, {}, "terminated"],
  [
    "the capacity of an unmanaged node lets the drain begin",
    { count: 2 },
    { hasSpareNodes: false },
    "terminated",
  ],
  [
    "a cordoned unmanaged node may be leaving, so its replica does not count",
    PAIR,
    { isOtherEligible: false },
    "running",
  ],
])("%s", async (_, job, cluster, expected) => {
  const { state, last } = await retire(job, cluster);
  expect(state, last).toBe(expected);
});
