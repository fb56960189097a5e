// The outcome and the mail of a stopped roll are all that its owner reads.
import { execFileSync } from "node:child_process";
import { expect, it } from "vitest";
import { AS_FOUND, attachedWorld, runToEnd } from "../helpers/attached.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import {
  APP,
  askForRoll,
  publishImage,
  rollByOwner,
  withApplication,
} from "../helpers/image-trial.ts";
import { NEW, OLD } from "../helpers/patching.ts";
import { GROUP } from "../helpers/scenario.ts";

const SERVICE = { check: true, warmUpSeconds: 2, restarts: { attempts: 2 } };
const PROXY = { id: "proxy", distinctHosts: true, memoryMb: 5_000, ...SERVICE };

it.each(
  gateRow([
    ["the trial has needed a second new node", 25_000],
    ["one new node takes the services of two old ones", 10_000],
  ]),
)("the mail names each node with the suspected image, if %s", async (_, memoryMb) => {
  const jobs = [
    [0, PROXY],
    [1, { ...PROXY, count: 2 }],
    ...["a", "b", "c", "d"].map((id, index) => [index >> 1, { id, memoryMb, ...SERVICE }]),
  ];
  const fault = { how: "crash", afterSeconds: 20, jobs: ["proxy"] };
  const { world } = await rollByOwner(3, { jobs, fault }, {});

  expect(world.runs).toMatchObject([{ outcome: "stopped" }]);
  const told = world.mails.map(({ text }) => text).join("\n");
  const left = world.serving().filter((id) => world.aws.ec2.get(id).imageId === NEW);
  expect(left.filter((id) => !told.includes(id))).toEqual([]);
});

const suspectsIn = (why: string) =>
  /suspected image(?: or launch template)? is still on ([^;]*)/.exec(why)?.[1].split(", ") ?? [];

outsideGate(() => {
  it.each([
    ["patching has rejected", { publish: publishImage }],
    [
      "the group still launches",
      { publish: (world) => askForRoll(world, {}), pool: { patching: undefined } },
    ],
    [
      "the owner has corrected meanwhile",
      {
        publish: (world) => askForRoll(world, {}),
        pool: { patching: undefined },
        afterStop({ launchTemplate }) {
          launchTemplate.pinned = launchTemplate.addVersion(OLD);
        },
      },
    ],
  ])(
    "the outcome names exactly the nodes with an image that %s",
    async (_, { publish, pool, afterStop }) => {
      const { world } = await withApplication(3, {
        pool,
        fault: { how: "crash", afterSeconds: 60, jobs: APP },
      });
      const { aws, clock, nomad, table, runs } = world;
      // This job holds up the evacuation, while seven more instances join.
      nomad.registerJob({
        id: "logs",
        type: "system",
        memoryMb: 50,
        stopTakesSeconds: 200,
        killTimeoutSeconds: 240,
      });
      await clock.advance(60);
      publish(world);
      await clock.until(() => table.items().some(({ surge }) => surge?.ending), 7_200);
      const group = world.pool();
      afterStop?.(group);
      aws.autoScaling.updateGroup(group.name, {
        min: 10,
        max: 12,
        desired: group.desiredCapacity + 7,
      });
      await clock.until(() => runs.length > 0, 3_600);

      const left = world.serving().filter((id) => aws.ec2.get(id).imageId === NEW);
      expect(world.serving().length).toBeGreaterThanOrEqual(10);
      expect(suspectsIn(runs[0].why)).toEqual(left);
    },
  );

  it("the outcome names the nodes with an image that a failed join has rejected", async () => {
    const { world } = await withApplication(3, { pool: { maxSize: 8 } });
    const { aws, clock, runs } = world;
    const withImage = () => world.serving().filter((id) => aws.ec2.get(id).imageId === NEW);
    const grow = (desired: number) =>
      aws.autoScaling.updateGroup(world.pool().name, { min: desired, desired });
    publishImage(world);
    await clock.until(() => withImage().length === 1, 3_600);
    grow(6);
    await clock.until(() => withImage().length === 3, 300);
    world.setImage("default", { failure: { kind: "no-consul" } });
    grow(7);
    await clock.until(() => runs.length > 0, 7_200);

    expect(runs[0].why).toContain("did not come up");
    expect(suspectsIn(runs[0].why)).toEqual(withImage());
    expect(withImage()).not.toEqual([]);
  });

  it("the advice about local data stands once, and the mail says what to correct", async () => {
    const withData = [
      "grafana",
      "keycloak",
      "registry",
      "mattermost",
      "immich",
      "prometheus",
      "loki",
    ];
    const small = { ...SERVICE, memoryMb: 1_000 };
    const jobs = [
      ...withData.map((id) => [0, { id, ...small, dockerVolumes: [`/srv/${id}:/data`] }]),
      [1, { id: "shop", ...small }],
    ];
    const fault = { how: "crash", afterSeconds: 200, jobs: ["shop"] };
    const { world } = await rollByOwner(2, { jobs, fault }, {});

    const { text } = world.mails.find(({ subject }) => subject.includes("stopped before its end"));
    for (const part of ["shop has crashed", "correct its launch template", "restarted: shop"])
      expect(text).toContain(part);
    expect(withData.filter((id) => !text.includes(`/srv/${id}`))).toEqual([]);
    expect(text.match(/move it to a kept volume/g)).toHaveLength(1);
  });

  it.each(["agent-$STAGE", "agent-1"])(
    "a shell leaves the job id %s in the advised flag unchanged",
    async (id) => {
      const image = (release: string) => ({ ...AS_FOUND.image, offers: { meta: { release } } });
      const constraints = [{ attribute: "meta.release", operator: "=", value: "1" }];
      const pool = { instances: 2, group: { maxSize: 6 }, image: image("1") };
      const world = await attachedWorld(pool, { id, type: "system", constraints });
      await world.clock.advance(480);
      world.cluster.machines.setImage(GROUP, image("2"));
      world.cluster.aws.autoScaling.group(GROUP).launchTemplate.latest += 1;
      const { why } = await runToEnd(world, "Roll Group", { group: GROUP, settle: "1m" });
      const [, word] = /--accept-downtime ([^\s;]+)/.exec(why) ?? [];
      expect(execFileSync("sh", ["-c", `printf %s ${word}`], { encoding: "utf8", env: {} })).toBe(
        id,
      );
    },
  );
});
