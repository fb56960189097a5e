// Once a database is down, only its return counts. kept-handover-sweep.test.ts strikes single faults at each step.
import { afterEach, describe, expect, it, vi } from "vitest";
import { nodeKey } from "../../core/clients/aws/records.ts";
import { NodeId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { AwsError } from "../../local/aws/context.ts";
import { UserData } from "../../local/machines/user-data.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { DB, HANDOVER_SECONDS, KeptCluster, PATCHING } from "../helpers/kept-cluster.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

afterEach(() => vi.restoreAllMocks());

const isTerminating = ({ group, first }: KeptCluster) =>
  group.members.get(first)?.lifecycleState !== "InService";

function untilReplaced(cluster: KeptCluster, seconds?: number) {
  return cluster.until(() => cluster.host && cluster.host !== cluster.first, seconds);
}

/** Cuts the cluster's other client off, so that the fault of one more machine looks like an outage. */
async function cutOther({ world }: KeptCluster) {
  const other = world.machines.find(world.serving()[0]);
  await other.cut();
  return other;
}

/** EC2 does not finish the instance's shutdown. @returns the function that does. */
function hangInShutdown({ world: { aws } }: KeptCluster, id: string) {
  const terminate = aws.ec2.terminate.bind(aws.ec2);
  vi.spyOn(aws.ec2, "terminate").mockImplementation((each, ...rest) =>
    each === id ? undefined : terminate(each, ...rest),
  );
  return () => terminate(id);
}

describe("in a restore, the old instance", () => {
  async function restoredBeside(harm: (cluster: KeptCluster) => unknown, zone?: string) {
    const cluster = await KeptCluster.started();
    const restored = cluster.restore(zone);
    await harm(cluster);
    await cluster.world.clock.advance(30);
    cluster.world.aws.autoScaling.terminateInstance(cluster.first, false);
    return { cluster, restored, ...cluster.world };
  }

  outsideGate(() => {
    it.each([
      ["can be reached", () => {}],
      ["is cut off", (cluster) => cluster.cutOff(cluster.first)],
    ])("has ended before the new one serves, if it %s", async (_, harm) => {
      const { cluster, restored, aws } = await restoredBeside(harm);
      await untilReplaced(cluster, 120);
      expect(aws.ec2.get(cluster.first).state).not.toBe("running");
      expect([cluster.disk === restored, cluster.hadTwoWriters]).toEqual([true, false]);
    });

    it("is not waited for in its shutdown, if it was seen empty", async () => {
      const { cluster } = await restoredBeside((each) => hangInShutdown(each, each.first));
      await untilReplaced(cluster, 120);
    });
  });

  it("is named to the owner if it is cut off and does not end", async () => {
    const { cluster, counted } = await restoredBeside((each) => each.cutOff(each.first));
    const end = hangInShutdown(cluster, cluster.first);
    await cluster.until(() => cluster.mailed.includes(`not terminated ${cluster.first}`), 300);
    expect([cluster.host, counted.has(METRICS.keptVolumeFailed)]).toEqual([cluster.first, true]);
    end();
    await untilReplaced(cluster, 120);
    expect(cluster.hadTwoWriters).toBe(false);
  });

  outsideGate(() => {
    describe("that Auto Scaling has forgotten", () => {
      async function forgotten(zone?: string) {
        const restoring = await restoredBeside((each) => {
          hangInShutdown(each, each.first);
          return zone ? each.world.breakAgent(each.first, "nomad") : each.cutOff(each.first);
        }, zone);
        const { cluster } = restoring;
        const { world, first, group } = cluster;
        const waits = () => cluster.standby && world.record(cluster.standby)?.waiting?.why;
        await cluster.until(() => waits()?.includes(first), 300);
        await cluster.until(() => group.members.get(first).lifecycleState !== "Terminating:Wait");
        group.members.delete(first);
        return { ...restoring, standby: cluster.standby };
      }

      it.each(["ends", "forgets"])("is named and awaited until EC2 %s it", async (how) => {
        const { cluster, aws, clock, standby } = await forgotten();
        await clock.advance(1_200);
        expect([cluster.standby, cluster.hadTwoWriters]).toEqual([standby, false]);
        expect(cluster.mailed).toContain("Auto Scaling no longer lists it");
        vi.restoreAllMocks();
        if (how === "ends") aws.ec2.terminate(cluster.first);
        else {
          const list = aws.ec2.list.bind(aws.ec2);
          const find = aws.ec2.find.bind(aws.ec2);
          const isKnown = (id: string) => id !== cluster.first;
          vi.spyOn(aws.ec2, "list").mockImplementation(() =>
            list().filter(({ id }) => isKnown(id)),
          );
          vi.spyOn(aws.ec2, "find").mockImplementation((id) =>
            isKnown(id) ? find(id) : undefined,
          );
        }
        await cluster.until(() => cluster.world.serving("db").includes(standby), 120);
      });

      it("is awaited no longer than the launch hook lasts", async () => {
        const { cluster, table, clock, standby } = await forgotten();
        const item = table.get(nodeKey(NodeId.parse(standby)));
        const hookEndsAt = new Date(clock.now().getTime() + 60_000).toISOString();
        table.put({ ...item, progress: { ...(item.progress as object), hookEndsAt } });
        await cluster.until(() => cluster.world.record(standby).progress.join.verdict, 120);
        expect(cluster.world.record(standby).progress.join).toMatchObject({
          hasOtherCause: true,
          verdict: { abandon: true, why: expect.stringContaining("no longer lists it") },
        });
      });

      it("is left behind without proof once it is down in another zone", async () => {
        const { cluster, standby } = await forgotten("b");
        await cluster.cutOff(cluster.first);
        await cluster.until(() => cluster.world.record(standby).finished, 240);
        expect(cluster.world.record(standby).finished.why).toContain("without proof");
      });
    });

    it("is named as unproven only by the run in which it was left behind", async () => {
      const cluster = await KeptCluster.started();
      const { runs } = cluster.world;
      cluster.restore("b");
      cluster.replace();
      await cluster.until(() => cluster.standby);
      await cluster.kill(cluster.first);
      expect((await cluster.ended()).why).toContain("without proof");
      cluster.roll();
      await cluster.ended(2);
      expect(runs[1].why).toContain("no instance is outdated");
      expect(runs[1].why).not.toContain("without proof");
    });

    it("is no dead zone while its Consul agent lives", async () => {
      const { cluster, clock } = await restoredBeside((each) => {
        hangInShutdown(each, each.first);
        return each.world.breakAgent(each.first, "nomad");
      }, "b");
      await clock.advance(200);
      expect([cluster.host, cluster.hadTwoWriters]).toEqual([cluster.first, false]);
    });

    it("is held for its final snapshot although it is down", async () => {
      const cluster = await KeptCluster.started({
        pool: { disruption: { singleReplica: "auto", finalSnapshot: {} } },
        job: { dockerVolumes: ["/srv/notes:/notes"] },
      });
      const { aws, clock } = cluster.world;
      await cluster.cutOff(cluster.first);
      await clock.advance(60);
      aws.autoScaling.terminateInstance(cluster.first, false);
      await cluster.until(() => aws.ec2.get(cluster.first).state !== "running");
      expect([...aws.ec2.snapshots.all.values()]).toMatchObject([{ State: "completed" }]);
    });
  });
});

outsideGate(() => {
  describe("after the termination, a new machine", () => {
    /** The old instance is on its way out, and its standby has not joined. */
    async function inHandover() {
      const cluster = await KeptCluster.started({ pool: { patching: PATCHING } });
      cluster.patch();
      await cluster.until(() => isTerminating(cluster));
      return { cluster, standby: cluster.standby, ...cluster.world };
    }

    it.each([
      ["loses its power", (cluster, id) => cluster.kill(id), "Consul agent has failed", 200],
      ["is impaired", ({ world }, id) => world.aws.ec2.impair(id, "system"), "status check", 120],
      ["is stopped", ({ world }, id) => world.aws.ec2.stop(id), "EC2 reports the instance as", 120],
      ["is terminated", ({ world }, id) => world.aws.ec2.terminate(id), "EC2 has terminated", 120],
    ])("that %s is replaced, and its image is not rejected", async (_, harm, why, seconds) => {
      const { cluster, standby, counted } = await inHandover();
      await harm(cluster, standby);
      expect(await cluster.ended()).toMatchObject({ outcome: "done" });
      expect(cluster.host).not.toBe(standby);
      expect(cluster.downSeconds).toBeLessThanOrEqual(seconds);
      const history = cluster.world.history(standby).join("\n");
      expect(history).toContain(why);
      expect(history.match(/created the credentials/g)?.length ?? 0).toBeLessThanOrEqual(1);
      expect([...counted]).not.toContain(METRICS.imageRejected);
    });

    it("stays while an outage explains its Consul agent's failure", async () => {
      const { cluster, standby, machines, clock } = await inHandover();
      await machines.find(standby).cut();
      const other = await cutOther(cluster);
      await clock.advance(300);
      other.mend();
      await clock.advance(30);
      machines.find(standby).mend();
      await untilReplaced(cluster, 120);
      expect(cluster.host).toBe(standby);
    });

    it("stays through a reboot", async () => {
      const { cluster, standby, machines, clock } = await inHandover();
      await cluster.kill(standby);
      await clock.advance(30);
      machines.find(standby).comeUp("kept");
      await untilReplaced(cluster, 120);
      expect(cluster.host).toBe(standby);
    });

    it("that can't mount rejects no image and opens no breaker, and the owner reads its error", async () => {
      const { cluster, standby, counted, clock } = await inHandover();
      cluster.firstDisk.isDamaged = true;
      await cluster.until(() => cluster.mailed.includes("has no readable file system"), 120);
      expect(cluster.world.record(standby).waiting.why).toContain("has no readable file system");
      await clock.advance(3_600);
      expect([...counted]).toContain(METRICS.keptVolumeFailed);
      for (const name of ["imageRejected", "joinBreakerOpen"] as const)
        expect([...counted]).not.toContain(METRICS[name]);
      expect(cluster.mailed).toContain("only on the node of shop-db");
      expect(cluster.mailed).not.toMatch(/add capacity/i);
    });

    it("that has died rejects no image once its record is overwritten", async () => {
      const { cluster, standby, table, counted } = await inHandover();
      await cluster.kill(standby);
      await cluster.until(() => cluster.world.record(standby).finished?.outcome === "abandoned");
      table.put({ ...table.get(nodeKey(NodeId.parse(standby))), progress: {} });
      expect(await cluster.ended()).toMatchObject({ outcome: "done" });
      expect([...counted]).not.toContain(METRICS.imageRejected);
    });

    it("joins although its report still has an earlier error", async () => {
      const { cluster, standby } = await inHandover();
      cluster.firstDisk.isDamaged = true;
      await cluster.until(() => cluster.mailed.includes("has no readable file system"), 120);
      vi.spyOn(UserData.prototype, "reportMount").mockReturnValue();
      cluster.firstDisk.isDamaged = false;
      await cluster.until(() => cluster.world.serving("db").includes(standby), 60);
    });

    it("is outdated, but stays quietly while the volume is still attached", async () => {
      const { cluster, standby, clock } = await inHandover();
      const end = hangInShutdown(cluster, cluster.first);
      cluster.deploy();
      await clock.advance(120);
      expect(cluster.world.record(standby).waiting.why).toContain("is still attached");
      end();
      await untilReplaced(cluster, 60);
      expect(cluster.host).toBe(standby);
      expect(cluster.mailed).not.toContain("still attached");
    });
  });

  it("after a failed host, a machine that dies between Consul's start and Nomad's is replaced", async () => {
    const cluster = await KeptCluster.started();
    const { aws, consul } = cluster.world;
    aws.ec2.terminate(cluster.first);
    const end = vi.spyOn(cluster.firstDisk, "mount").mockReturnValue("drover: kept volume fails");
    await cluster.until(() => consul.nodes().some(({ name }) => name === cluster.standby));
    await cluster.kill(cluster.standby);
    end.mockRestore();
    await untilReplaced(cluster, 240);
  });

  describe("the run of a restore names the volume that serves", () => {
    it.each([
      ["beside a database that serves", false],
      ["while the pool's instance can't mount the damaged volume", true],
    ])("%s", async (_, isDamaged) => {
      const cluster = await KeptCluster.started();
      const { world } = cluster;
      cluster.replace();
      await cluster.until(() => !cluster.host);
      cluster.firstDisk.isDamaged = isDamaged;
      await world.clock.advance(1_080);
      const restored = cluster.restore();
      cluster.roll();
      const isRoll = ({ runbook }) => runbook === "Roll Group";
      await cluster.until(() => cluster.disk === restored && world.runs.some(isRoll), 300);
      const { outcome, why } = world.runs.find(isRoll);
      expect([outcome, why.includes("0 instances")]).toEqual(["done", false]);
      expect(why).toContain(`${cluster.host} has mounted vol-restored`);
    });
  });

  it.each([
    ["", {}],
    [", although the downtime is accepted", { acceptDowntime: ["db"] }],
  ])("Replace Nodes is incomplete if the new node never joins%s", async (_, request) => {
    const cluster = await KeptCluster.started({ pool: { join: { timeoutSeconds: 180 } } });
    const { world } = cluster;
    cluster.deploy({ failure: { kind: "no-nomad" } });
    cluster.replace(request);
    await cluster.until(() => world.runs.length > 0);
    expect([cluster.host, world.serving("db")]).toEqual([undefined, []]);
    expect(world.runs[0]).toMatchObject({
      outcome: "incomplete",
      why: expect.stringContaining("shop-db has no healthy node"),
    });
  });

  it("a healthy replacement never speaks of missing capacity", async () => {
    const cluster = await KeptCluster.started();
    cluster.replace();
    await cluster.ended();
    expect(cluster.journal.join("\n")).not.toContain("missing capacity");
  });

  describe("beside a standby, the old host", () => {
    async function besideStandby(bootSeconds = 120) {
      const cluster = await KeptCluster.started({
        job: { killTimeoutSeconds: 30, stopTakesSeconds: 20 },
      });
      cluster.deploy({ bootSeconds });
      cluster.replace();
      await cluster.until(() => cluster.standby);
      return { cluster, ...cluster.world };
    }

    it("gets no time to recover once it is dead", async () => {
      const { cluster } = await besideStandby();
      const { standby } = cluster;
      await cluster.kill(cluster.first);
      await untilReplaced(cluster);
      expect([cluster.host, cluster.downSeconds <= 120 + 90]).toEqual([standby, true]);
    });

    it("is healed as ever while the standby is not ready", async () => {
      const { cluster, clock, machines } = await besideStandby(600);
      await cluster.cutOff(cluster.first);
      await clock.advance(300);
      expect(cluster.world.record(cluster.first).flow).toBe("heal-node");
      expect(cluster.journal.join("\n")).not.toContain("to-be-replaced");
      machines.find(cluster.first).mend();
      await cluster.until(() => cluster.host === cluster.first, 120);
    });

    const MOMENTS = [
      ["before the drain", () => true],
      ["in the drain", ({ world, first }) => world.record(first).progress.drain],
    ] as const;

    it.each(MOMENTS)("keeps its time if only its Nomad agent fails %s", async (_, hasBegun) => {
      const { cluster, clock } = await besideStandby();
      await cluster.until(() => hasBegun(cluster));
      await cluster.world.breakAgent(cluster.first, "nomad");
      await clock.advance(190);
      expect(isTerminating(cluster)).toBe(false);
      expect(cluster.journal.join("\n")).not.toContain("to-be-replaced");
    });

    it("is left to healing in the end if something blocks its drain", async () => {
      const { cluster, clock, aws } = await besideStandby();
      aws.autoScaling.findMember(cluster.first).protectedFromScaleIn = true;
      await cluster.kill(cluster.first);
      await clock.advance(700);
      const handedBack = () => cluster.journal.filter((line) => line.includes("stands by")).length;
      const before = handedBack();
      await clock.advance(1_800);
      expect([before > 0, handedBack()]).toEqual([true, before]);
    });

    it.each(MOMENTS)("is not ended in an outage that begins %s", async (_, hasBegun) => {
      const { cluster, clock } = await besideStandby();
      await cluster.until(() => hasBegun(cluster));
      await cutOther(cluster);
      await cluster.cutOff(cluster.first);
      await clock.advance(600);
      expect(isTerminating(cluster)).toBe(false);
      expect(cluster.journal.join("\n")).not.toContain("to-be-replaced");
    });
  });
});

describe.each(["pause", "observe"] as const)("in the mode %s", (mode) => {
  it.each(
    gateRow([
      [", also if the function dies right after the termination", true],
      ["", false],
    ]),
  )("Drover finishes the handover that it has begun, and nothing else%s", async (_, dies) => {
    const cluster = await KeptCluster.started();
    const { world, first } = cluster;
    const node = world.nodeId(first);
    const terminate = world.aws.autoScaling.terminateInstance.bind(world.aws.autoScaling);
    vi.spyOn(world.aws.autoScaling, "terminateInstance").mockImplementationOnce((...call) => {
      world.turn(mode);
      return terminate(...call);
    });
    world.crashes.diesAfter = (call) => dies && call.startsWith("TerminateInstance");
    cluster.replace();
    await untilReplaced(cluster, 400);
    await world.clock.advance(600);
    expect(world.crashes.deaths).toBe(Number(dies));
    expect(world.nomad.node(node), "the clean-up waits").toBeDefined();

    world.aws.ec2.terminate(cluster.host);
    await world.clock.advance(600);
    expect(cluster.host, "a later replacement waits").toBeUndefined();
    const [{ gapSeconds }] = world.record(first).progress.restarts;
    expect(gapSeconds).toBeLessThanOrEqual(HANDOVER_SECONDS + (dies ? 90 : 0));
  });

  outsideGate(() => {
    it("a node that was drained on request, and that somebody else terminates, stays at its hook", async () => {
      const cluster = await KeptCluster.started();
      const { world, first, group } = cluster;
      world.ask("Drain Nodes", { nodes: [first], for: "1h", acceptDowntime: ["db"] });
      await cluster.until(() => world.record(first).progress.keptUntil, 300);
      world.turn(mode);
      await world.clock.advance(30);
      world.aws.autoScaling.terminateInstance(first, false);
      await world.clock.advance(60);
      expect(group.members.get(first)?.lifecycleState).toBe("Terminating:Wait");
    });
  });

  /** Sets the mode at the moment of Drover's termination. */
  function turnAtTermination({ world }: KeptCluster) {
    const { autoScaling } = world.aws;
    const terminate = autoScaling.terminateInstance.bind(autoScaling);
    vi.spyOn(autoScaling, "terminateInstance").mockImplementationOnce((...call) => {
      world.turn(mode);
      return terminate(...call);
    });
  }

  outsideGate(() => {
    it("a handover takes a final snapshot that is due", async () => {
      const cluster = await KeptCluster.started({
        pool: { disruption: { singleReplica: "auto", finalSnapshot: {} } },
      });
      const { world, first } = cluster;
      turnAtTermination(cluster);
      cluster.replace();
      await cluster.until(
        () => world.record(first).progress.terminatesAfter && isTerminating(cluster),
      );
      const item = world.table.get(nodeKey(NodeId.parse(first)));
      const progress = item.progress as { finalSnapshot: object };
      const finalSnapshot = { ...progress.finalSnapshot, state: "failed" };
      world.table.put({ ...item, progress: { ...progress, finalSnapshot } });
      await cluster.until(() => world.aws.ec2.get(first).state !== "running");
      expect([...world.aws.ec2.snapshots.all.values()]).toMatchObject([{ State: "completed" }]);
    });

    it("a replacement that fails an ordinary check waits at its hook, and one mail names the mode", async () => {
      const cluster = await KeptCluster.started({ pool: { join: { timeoutSeconds: 180 } } });
      const { world } = cluster;
      cluster.deploy({ failure: { kind: "no-nomad" } });
      turnAtTermination(cluster);
      cluster.replace();
      await cluster.until(() => isTerminating(cluster));
      const { standby } = cluster;
      await world.clock.advance(900);
      expect(cluster.standby).toBe(standby);
      expect(world.record(standby).progress.join.verdict).toBeUndefined();
      const text = `In the mode ${mode}, Drover neither abandons it`;
      expect(world.mails.filter((each) => JSON.stringify(each).includes(text))).toHaveLength(1);
      world.turn("act");
      await cluster.until(() => world.record(standby).progress.join?.verdict?.abandon, 120);
    });

    it("the job returns to its node if the termination has not happened", async () => {
      const cluster = await KeptCluster.started();
      vi.spyOn(cluster.world.aws.autoScaling, "terminateInstance").mockImplementation(() => {
        cluster.world.turn(mode);
        throw new AwsError("ScalingActivityInProgress", "a scaling activity is in progress");
      });
      cluster.replace();
      await cluster.until(() => cluster.gaps.length > 0);
      await cluster.until(() => cluster.host === cluster.first, HANDOVER_SECONDS);
    });

    it("another outage waits, and its mail names the mode", async () => {
      const cluster = await KeptCluster.started();
      const { world } = cluster;
      world.turn(mode);
      world.aws.ec2.terminate(cluster.first);
      await cluster.until(() => cluster.mailed.includes(`In the mode ${mode}`), 1_200);
      await world.clock.advance(600);
      expect(cluster.host).toBeUndefined();
      expect(cluster.mailed).not.toMatch(/add capacity/i);
      // In the mode observe the instance goes into service, so its group is not short.
      expect(/desired capacity since[^"]*Drover is paused/.test(cluster.mailed)).toBe(
        mode === "pause",
      );
    });
  });
});

outsideGate(() => {
  describe("with a stuck volume", () => {
    async function stuck(lacksCapacity: boolean) {
      const world = await WholeCluster.deployed(SHIPPED.production());
      const { nomad, clock, aws } = world;
      nomad.registerJob({ ...DB, nodePool: "database", hostVolume: "database" });
      await clock.advance(90);
      const [host] = world.serving("database");
      aws.ec2.impair(host, "attachedEbs");
      nomad.setFault(world.nodeId(host), { how: "check", hitsRunning: true });
      aws.autoScaling.setLacksCapacity(world.pool("database").name, lacksCapacity);
      return { world, nomad, clock, aws, host };
    }

    // As in September 2021, when new instances in such a zone did not boot.
    it("the host stays while its zone launches nothing, and serves when the volume does", async () => {
      const { world, nomad, clock, aws, host } = await stuck(true);
      await clock.advance(50 * 60);
      aws.ec2.recover(host);
      nomad.setFault(world.nodeId(host), undefined);
      await clock.until(() => nomad.serving("db").length > 0, 300);
      expect(nomad.serving("db")).toMatchObject([{ nodeName: host }]);
    });

    it.each([
      ["stays if EC2 has no data on its checks", "insufficient-data", true, false],
      [
        "stays without data, also if its job had served until then",
        "insufficient-data",
        true,
        true,
      ],
      ["is terminated if its own checks fail too", "impaired", false, false],
    ] as const)("the host that waits for its standby %s", async (_, status, stays, hadServed) => {
      const { world, nomad, clock, aws, host } = await stuck(true);
      if (hadServed) nomad.setFault(world.nodeId(host), undefined);
      await clock.until(() => world.record(host).progress.standby !== undefined, 3_600);
      nomad.setFault(world.nodeId(host), { how: "check", hitsRunning: true });
      // The stuck volume hangs an agent, too. Otherwise the drain would take a node without data for healthy, and end.
      await world.breakAgent(host, "nomad");
      await clock.advance(120);
      const check = aws.ec2.check.bind(aws.ec2);
      vi.spyOn(aws.ec2, "check").mockImplementation((instance, name) =>
        instance.id === host ? status : check(instance, name),
      );
      await clock.advance(360);
      expect(aws.ec2.get(host).state === "running").toBe(stays);
    });

    it("the host is replaced once its standby is ready", async () => {
      const { world, nomad, clock, host } = await stuck(false);
      await clock.until(() => nomad.serving("db").some(({ nodeName }) => nodeName !== host), 1_200);
      expect(world.history(host).join("\n")).toMatch(
        /is ready to take over.*told Auto Scaling to replace/s,
      );
    });
  });

  it("a standby stays the replacement if EC2 terminates the old instance, and a refusal of that news costs nothing", async () => {
    for (const isRefused of [false, true]) {
      const cluster = await KeptCluster.started();
      const { aws, counted } = cluster.world;
      cluster.deploy({ bootSeconds: 120 });
      cluster.replace();
      await cluster.until(() => cluster.standby);
      await cluster.world.clock.advance(10);
      const { standby } = cluster;
      if (isRefused)
        vi.spyOn(aws.autoScaling, "terminateInstance").mockImplementation(() => {
          throw new AwsError("ValidationError", "the instance is not running");
        });
      aws.ec2.terminate(cluster.first);
      await cluster.ended();
      expect([cluster.host, cluster.hadTwoNodes]).toEqual([standby, false]);
      expect(cluster.downSeconds).toBeLessThanOrEqual(120 + HANDOVER_SECONDS);
      expect([...counted]).not.toContain(METRICS.awsRefused);
    }
  });
});
