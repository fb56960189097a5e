// A store of three members lacks one. It still has its quorum, until somebody takes a second member.
import { describe, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { outsideGate } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const MINUTE = 60;
const REFILLS = { meta: { drover_leave_data: "true" } };
/** A member that fails stays away, and Nomad's drain then waits for it. */
const STAYS_SHORT = { ...REFILLS, reschedule: { attempts: 0 } };

async function withStore(job = {}, { instances = 4, edit = withHealing } = {}) {
  const world = await observedCluster({ group: { instances, maxSize: 9 }, edit });
  const { aws, nomad, cluster, clock } = world;
  nomad.stopJob("web");
  const store = { count: 3, check: true, distinctHosts: true, dockerVolumes: ["/srv/etcd:/data"] };
  nomad.registerJob({ id: "etcd", ...store, ...job });
  await clock.advance(2 * MINUTE);
  const [first, second, ...others] = nomad.serving("etcd");
  const hostOf = ({ nodeId }) => world.instances.find((id) => cluster.nodeId(id) === nodeId);
  const host = hostOf(second);
  const hasSecondDisk = () => aws.ec2.find(host)?.state === "running";
  const mails = () => aws.mails.map(({ text }) => text).join("\n");
  return {
    ...{ ...world, host, hostOf, first, others, hasSecondDisk, mails },
    /** A member fails, and its replacement waits for a person to add it to the cluster. */
    loseMember() {
      nomad.setJobFault("etcd", { how: "check" });
      nomad.failAllocation(first);
    },
    fillDisk: () => nomad.setDiskUsed(second.nodeId, 99),
    async watch(minutes: number) {
      let fewest = Infinity;
      for (let minute = 0; minute < minutes; minute++) {
        await clock.advance(MINUTE);
        fewest = Math.min(fewest, nomad.serving("etcd").length);
      }
      return { fewest, hasSecondDisk: hasSecondDisk() };
    },
    /** Follows the command in the owner's mail. */
    async replaceAsAdvised() {
      const isGivenUp = "meta" in job;
      const [flag, field] = isGivenUp
        ? ["downtime", "acceptDowntime"]
        : ["data-loss", "acceptDataLoss"];
      expect(mails()).toContain(`drover run replace-nodes ${host} --accept-${flag} etcd`);
      await world.run("Replace Nodes", { nodes: [host], [field]: ["etcd"] }, 1);
      await clock.until(() => !hasSecondDisk(), 40 * MINUTE);
    },
  };
}

it("healing takes no second member from a node whose system disk is full, until the owner says so", async () => {
  const { host, loseMember, fillDisk, watch, mails, replaceAsAdvised } = await withStore();
  loseMember();
  fillDisk();
  expect(await watch(50)).toEqual({ fewest: 2, hasSecondDisk: true });
  expect(mails()).toContain(`${host} of clients: needs you`);
  expect(mails()).toContain("too few replicas of etcd are healthy for a majority");
  await replaceAsAdvised();
});

it("healing keeps a host whose agent hangs while its member serves, until the owner says so", async () => {
  const { cluster, host, loseMember, watch, mails, replaceAsAdvised } = await withStore(REFILLS);
  loseMember();
  await cluster.breakAgent(host, "nomad");
  expect((await watch(40)).hasSecondDisk).toBe(true);
  expect(mails()).toContain("too few replicas of etcd are healthy for a majority");
  await replaceAsAdvised();
});

outsideGate(() => {
  describe("a store whose members refill themselves loses no second member", () => {
    it("to healing, which goes on when the first member is back", async () => {
      const { nomad, loseMember, fillDisk, watch } = await withStore(REFILLS);
      loseMember();
      fillDisk();
      expect(await watch(50)).toEqual({ fewest: 2, hasSecondDisk: true });
      nomad.setJobFault("etcd", undefined);
      for (const each of nomad.state.allocations.values())
        if (each.clientStatus === "running" && !nomad.serves(each)) nomad.stopAllocation(each);
      expect((await watch(20)).hasSecondDisk).toBe(false);
    });

    it("to Replace Nodes", async () => {
      const { run, printed, host, loseMember, watch, replaceAsAdvised } = await withStore(REFILLS);
      loseMember();
      await run("Replace Nodes", { nodes: [host] }, 1);
      expect(await watch(20)).toEqual({ fewest: 2, hasSecondDisk: true });
      expect((await printed("status")).stdout).toContain(
        `drover run replace-nodes ${host} --accept`,
      );
      expect(await watch(6 * 60)).toEqual({ fewest: 2, hasSecondDisk: true });
      await replaceAsAdvised();
    });

    it("to Replace Nodes of a host whose agent hangs", async () => {
      const edit = (file: string) => file.replace(/^mode: observe/m, "mode: act");
      const { run, cluster, clock, host, loseMember, watch } = await withStore(REFILLS, { edit });
      loseMember();
      await cluster.breakAgent(host, "nomad");
      await clock.advance(2 * MINUTE);
      await run("Replace Nodes", { nodes: [host] }, 1);
      expect((await watch(40)).hasSecondDisk).toBe(true);
    });

    it("to a roll", async () => {
      const { aws, nomad, run, first, watch, mails, replaceAsAdvised } =
        await withStore(STAYS_SHORT);
      nomad.failAllocation(first);
      aws.autoScaling.group("clients").launchTemplate.latest += 1;
      await run("Roll Group", { group: "clients", settle: "1m" }, 1);
      expect(await watch(90)).toEqual({ fewest: 2, hasSecondDisk: true });
      expect(mails()).toMatch(/etcd .*would lose its majority/);
      await replaceAsAdvised();
    });

    it("to a repair beside a drain that has yet to stop the first", async () => {
      const store = await withStore({ ...REFILLS, maxParallel: 2 }, { instances: 5 });
      const { nomad, first, fillDisk, clock } = store;
      nomad.setJobFault("etcd", { how: "check" });
      fillDisk();
      await store.run("Drain Nodes", { nodes: [store.hostOf(first)] }, 1);
      await clock.advance(MINUTE);
      expect(await store.watch(40)).toEqual({ fewest: 2, hasSecondDisk: true });
    });
  });

  it("the owner hears of a node with a soft fault that the rule holds back", async () => {
    const { nomad, cluster, host, loseMember, watch, mails } = await withStore(REFILLS);
    loseMember();
    nomad.setDocker(cluster.nodeId(host), false);
    await watch(60);
    expect(mails()).toMatch(/etcd .*would lose its majority/);
  });

  it("a drain of a store of five is not forced once a second member has failed", async () => {
    const store = await withStore({ ...STAYS_SHORT, count: 5 }, { instances: 7 });
    const { nomad, cluster, clock, host, first, others } = store;
    nomad.failAllocation(first);
    await store.run("Replace Nodes", { nodes: [host] }, 1);
    await clock.until(() => Boolean(nomad.node(cluster.nodeId(host)).drain), 30 * MINUTE);
    nomad.failAllocation(others[0]);
    expect(await store.watch(40)).toEqual({ fewest: 3, hasSecondDisk: true });
  });

  describe("the second member's node is replaced", () => {
    it("if the store has all its members", async () => {
      const { nomad, fillDisk, watch } = await withStore(REFILLS);
      fillDisk();
      const { fewest, hasSecondDisk } = await watch(20);
      expect([fewest >= 2, hasSecondDisk, nomad.serving("etcd").length]).toEqual([true, false, 3]);
    });

    it.each(["serves", "is down"])(
      "if a request accepts the downtime, and the node %s",
      async (state) => {
        const { run, cluster, host, loseMember, watch } = await withStore(REFILLS);
        loseMember();
        if (state === "is down") await cluster.breakAgent(host, "nomad");
        await watch(15);
        await run("Replace Nodes", { nodes: [host], acceptDowntime: ["etcd"] }, 1);
        expect((await watch(20)).hasSecondDisk).toBe(false);
      },
    );

    const withRule = (file: string) => {
      const written = parse(withHealing(file));
      const rules = [{ leavePaths: ["/srv/*"] }];
      written.groups[0].disruption = { ...written.groups[0].disruption, rules };
      return stringify(written);
    };
    it.each([
      ["if a rule names the folder in leavePaths", {}, { edit: withRule }],
      ["if the job has no local data", { dockerVolumes: [] }, {}],
      [
        "if three of five members are healthy elsewhere",
        { ...REFILLS, count: 5 },
        { instances: 7 },
      ],
    ])("%s", async (_, job, options) => {
      const { loseMember, fillDisk, watch } = await withStore(job, options);
      loseMember();
      fillDisk();
      expect((await watch(50)).hasSecondDisk).toBe(false);
    });
  });

  it("a forced drain takes the second member", async () => {
    const { aws, nomad, cluster, clock, host, loseMember, hasSecondDisk } = await withStore();
    loseMember();
    const hook = {
      transition: "terminating",
      heartbeatTimeoutSeconds: 900,
      defaultResult: "CONTINUE",
    };
    aws.autoScaling.putHook("clients", { name: "drover-terminate", ...hook });
    const node = nomad.node(cluster.nodeId(host));
    aws.autoScaling.terminateInstance(host, false);
    await clock.until(() => Boolean(node.drain), MINUTE);
    await clock.advance(16 * MINUTE);
    expect(hasSecondDisk()).toBe(false);
  });
});
