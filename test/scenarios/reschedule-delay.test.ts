// A service returns soon after the cause of its failures has gone, although Nomad's reschedule delay has grown meanwhile.
import { describe, expect, it } from "vitest";
import { judgeSweep } from "../../cli/doctor/deployment.ts";
import { SERVICES_ITEM, ServicesItem } from "../../core/contracts/stored/services.ts";
import { SWEEP_ITEM, SweepReport } from "../../core/contracts/stored/table.ts";
import { documentedPolicy } from "../../local/hcl.ts";
import { outsideGate } from "../helpers/gate.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const MINUTE = 60;
const HOUR = 3_600;

async function withWeb(job: object = {}, file = SHIPPED.init()) {
  const world = await WholeCluster.deployed(file);
  const { nomad, clock } = world;
  nomad.registerJob({ id: "web", check: true, ...job });
  await clock.advance(2 * MINUTE);
  const retries: Date[] = [];
  const force = nomad.forceReschedule.bind(nomad);
  nomad.forceReschedule = (each) => {
    retries.push(clock.now());
    force(each);
  };
  const doctor = () =>
    judgeSweep(world.config, SweepReport.parse(world.table.get(SWEEP_ITEM).report), clock.now());
  const failReplicas = () => {
    for (const each of nomad.serving("web")) nomad.failAllocation(each);
  };
  return {
    ...{ world, nomad, clock, retries, failReplicas },
    /** The replicas have to start while their registry is down. After 33 minutes, Nomad has just retried. */
    async registryOutage(minutes = 33) {
      nomad.setJobFault("web", { how: "pull" });
      failReplicas();
      await clock.advance(minutes * MINUTE);
      nomad.setJobFault("web", undefined);
    },
    subjects: () => world.mails.map(({ text }) => text.split("\n")[0]),
    doctor,
    doctorNotes: () => doctor().filter(({ fix }) => fix),
  };
}

type Web = Awaited<ReturnType<typeof withWeb>>;

async function expectLeftToNomad({ registryOutage, clock, nomad, retries }: Web): Promise<void> {
  await registryOutage();
  await clock.advance(7 * MINUTE);
  expect([retries, nomad.serving("web").length]).toEqual([[], 0]);
}

function revokeEvaluateJob({ nomad: { access } }: Web): void {
  for (const [name, rules] of access.policies) {
    const kept = rules.namespaces?.["*"]?.filter((each) => each !== "evaluate-job");
    if (kept)
      access.policies.set(name, { ...rules, namespaces: { ...rules.namespaces, "*": kept } });
  }
}

it("a service is back within ten minutes after a registry's outage of 90 minutes", async () => {
  const { world, nomad, clock, registryOutage, doctorNotes } = await withWeb();
  await registryOutage(90);
  await clock.advance(10 * MINUTE);
  expect(nomad.serving("web")).toHaveLength(1);
  expect(world.alarmStates("service-down")[0]).toBe("ALARM");
  expect(doctorNotes()).toEqual([]);
});

it("a job with a sticky disk, which could start empty elsewhere, is left to Nomad", async () =>
  expectLeftToNomad(await withWeb({ disk: { sticky: true } })));

/** The deployment of another version fails after it has taken one of three replicas, and Nomad collects it. */
async function afterFailedRelease() {
  const web = await withWeb({ count: 3 });
  const { nomad, clock } = web;
  // Nomad's default, as in an attached cluster.
  nomad.state.deploymentGcSeconds = HOUR;
  await clock.advance(3 * MINUTE);
  const failed = nomad.registerJob(BROKEN_RELEASE);
  await clock.advance(MINUTE);
  nomad.failDeployment(failed);
  for (const each of nomad.state.allocations.values())
    if (each.job === failed) nomad.failAllocation(each);
  await clock.until(() => nomad.deploymentOf(failed) === undefined, HOUR + 6 * MINUTE);
  await clock.advance(10 * MINUTE);
  return web;
}

const BROKEN_RELEASE = { id: "web", count: 3, check: true, image: "2", neverHealthy: true };

it("a release that has failed is not deployed again after Nomad has collected its deployment", async () => {
  const { world, nomad, retries } = await afterFailedRelease();
  expect([nomad.serving("web").length, retries]).toEqual([2, []]);
  expect(await repairOfWeb(world)).toBe("nomad job revert -namespace=default web 0");
  nomad.collectGarbage();
  expect(await repairOfWeb(world)).toBe("nomad job revert -namespace=default web 0");
});

async function repairOfWeb({ table, clock }: Web["world"]) {
  await clock.advance(2 * MINUTE);
  const { services } = ServicesItem.parse(table.get(SERVICES_ITEM)).list;
  return services.find(({ jobId }) => jobId === "web").repair.command;
}

it("the doctor names a client that refuses Drover's token because of evaluate-job", async () => {
  const { nomad, clock, doctor } = await withWeb();
  const { access } = nomad;
  for (const name of access.policies.keys())
    if (access.policies.get(name).namespaces?.["*"]?.includes("evaluate-job"))
      access.putPolicy(name, documentedPolicy("nomad-drover") + documentedPolicy("nomad-retry"));
  const [node] = nomad.state.nodes.values();
  node.version = "1.11.1";
  await clock.advance(16 * MINUTE);
  expect(doctor().filter(({ state }) => state === "wrong")).toMatchObject([
    { text: expect.stringContaining(`client ${node.name} runs Nomad 1.11.1, and refuses`) },
  ]);
});

outsideGate(() => {
  it("a job that crashes for ever causes one alarm and one mail, and ever rarer retries", async () => {
    const { world, nomad, clock, retries, failReplicas, subjects } = await withWeb();
    nomad.setJobFault("web", { how: "crash" });
    failReplicas();
    await clock.advance(6 * HOUR);
    expect(world.alarmStates("service-down")).toEqual(["ALARM"]);
    expect(subjects()).toEqual([expect.stringMatching(/web.*no healthy replica/)]);
    const pauses = retries.slice(1).map((at, index) => (+at - +retries[index]) / 1_000);
    expect(Math.min(...pauses)).toBeGreaterThanOrEqual(5 * MINUTE);
    expect(pauses.at(-1)).toBeGreaterThan(25 * MINUTE);
  });

  describe("the delay is left to Nomad", () => {
    it.each([
      ["has chosen a longer delay", { reschedule: { delaySeconds: 1_500 } }],
      ["has chosen another max_delay", { reschedule: { maxDelaySeconds: 2 * HOUR } }],
      ["has used up its attempts", { reschedule: { attempts: 2 } }],
      ["has a disk that migrates", { disk: { sticky: true, migrate: true } }],
      ["has local data", { dockerVolumes: ["/srv/db:/data"] }],
      ["may be down", { meta: { drover_may_be_down: "true" } }],
      [
        "has another task group that Nomad has given up",
        { moreGroups: [{ group: "worker", reschedule: { attempts: 1 } }] },
      ],
    ])("if the job %s", async (_, job) => expectLeftToNomad(await withWeb(job)));

    it.each(["pause", "observe"] as const)("in the mode %s", async (mode) => {
      const web = await withWeb();
      web.world.turn(mode);
      await expectLeftToNomad(web);
    });

    it("without healing", async () =>
      expectLeftToNomad(
        await withWeb({}, SHIPPED.init().replace("reboot: true", "enabled: false")),
      ));

    it("if the job's latest deployment has failed, whose version a retry would start", async () => {
      const web = await withWeb();
      const { nomad, clock } = web;
      const release = nomad.registerJob({
        id: "web",
        check: true,
        image: "2",
        canaries: 1,
        neverHealthy: true,
      });
      await clock.advance(5);
      nomad.failDeployment(release);
      await expectLeftToNomad(web);
    });

    it("if a stable version's collected deployment has left replicas of the version before", async () => {
      const { nomad, clock, retries } = await afterFailedRelease();
      // An automatic revert is stable before its deployment has succeeded.
      nomad.isStable = () => true;
      await clock.advance(10 * MINUTE);
      expect(retries).toEqual([]);
    });

    it("if the replica has run for ten minutes, so that the alarm does not flap", async () => {
      const { nomad, clock, retries, failReplicas } = await withWeb();
      for (let crash = 0; crash < 6; crash++) {
        await clock.until(() => nomad.serving("web").length > 0, HOUR);
        await clock.advance(15 * MINUTE);
        failReplicas();
      }
      await clock.advance(10 * MINUTE);
      expect([retries, nomad.serving("web").length]).toEqual([[], 0]);
    });

    it("while the job waits for capacity", async () => {
      const web = await withWeb({}, SHIPPED.init().replace("maxSize: 3", "maxSize: 1"));
      for (const node of web.nomad.state.nodes.values())
        web.nomad.writes.setEligibility(node, false);
      await expectLeftToNomad(web);
    });

    it("while a client is too old for evaluate-job, which the doctor names without a command", async () => {
      const web = await withWeb();
      revokeEvaluateJob(web);
      const [node] = web.nomad.state.nodes.values();
      node.version = "1.9.7";
      await web.clock.advance(6 * MINUTE);
      expect(web.doctorNotes()).toEqual([]);
      expect(web.doctor()).toContainEqual(
        expect.objectContaining({
          state: "ok",
          text: expect.stringContaining(`client ${node.name} runs Nomad 1.9.7`),
        }),
      );
    });

    it("without a word if the token lacks evaluate-job, and the doctor says how to add it", async () => {
      const web = await withWeb();
      revokeEvaluateJob(web);
      await expectLeftToNomad(web);
      expect(web.subjects()).toEqual([expect.stringMatching(/web.*no healthy replica/)]);
      expect(web.world.alarmStates("sweep-source-unread")).toEqual([]);
      expect(web.doctorNotes()).toMatchObject([
        { state: "ok", fix: expect.stringContaining("nomad-retry") },
      ]);
    });
  });
});
