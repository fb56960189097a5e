// The clients have `default_ineligible`, and the team's own checks decide when a new node becomes eligible.
import { describe, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { AS_FOUND } from "../helpers/attached.ts";
import { outsideGate } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";

const IMAGE = { ...AS_FOUND.image, isNamedAfterHost: true, defaultIneligible: true };
const HOOK = { name: "node-checks", transition: "launching", heartbeatTimeoutSeconds: 7_200 };

/** A cluster whose fourth node has just registered. */
async function withNewNode(hooks: object[] = [], edit = withHealing) {
  const world = await observedCluster({ group: { hooks }, edit });
  const { aws, cluster, clock, nomad } = world;
  cluster.machines.setImage("clients", IMAGE);
  aws.autoScaling.setDesiredCapacity("clients", 4);
  await clock.advance(360);
  const { members } = aws.autoScaling.group("clients");
  const id = [...members.keys()].find((each) => !world.instances.includes(each));
  return {
    ...world,
    id,
    node: nomad.node(cluster.nodeId(id)),
    mails: () => aws.mails.filter(({ subject, text }) => `${subject}${text}`.includes(id)),
    letIn: () =>
      aws.autoScaling.complete({ group: "clients", hook: HOOK.name, instanceId: id }, "CONTINUE"),
  };
}

describe("without a launch hook", () => {
  it("the owner hears once of a node that has never become eligible", async () => {
    const { clock, node, mails } = await withNewNode();
    await clock.advance(75 * 60);
    expect([node.eligible, mails().length]).toEqual([false, 1]);
    expect(mails()[0].text.replace(/\s+/g, " ")).toContain("has never been eligible");
  });

  outsideGate(() =>
    it("nobody hears of a node that the team's script admits", async () => {
      const { nomad, clock, node, aws } = await withNewNode();
      nomad.writes.setEligibility(node, true);
      await clock.advance(75 * 60);
      expect(aws.mails).toEqual([]);
    }),
  );
});

describe("with the team's launch hook", () => {
  it("a node gets no allocation while the hook holds it, and gets one afterwards", async () => {
    const { nomad, cluster, clock, id, letIn } = await withNewNode([HOOK]);
    nomad.registerJob({ id: "api", count: 4, distinctHosts: true });
    await clock.advance(60);
    expect(cluster.running(id)).toHaveLength(0);
    letIn();
    await clock.advance(120);
    expect(cluster.running(id)).toHaveLength(1);
  });

  outsideGate(() => {
    it("a node that the hook has cordoned stays cordoned in service", async () => {
      const { nomad, clock, node, letIn } = await withNewNode([HOOK]);
      nomad.writes.setEligibility(node, true);
      nomad.writes.setEligibility(node, false);
      letIn();
      await clock.advance(300);
      expect(node.eligible).toBe(false);
    });

    it("a smoke job waits for the hook, too", async () => {
      const withSmokeJob = (file: string) => {
        const config = parse(withHealing(file));
        const [group] = config.groups;
        group.join = { ...group.join, smokeJob: { id: "smoke" } };
        return stringify(config);
      };
      const { clock, node, letIn } = await withNewNode([HOOK], withSmokeJob);
      expect(node.eligible).toBe(false);
      letIn();
      await clock.advance(60);
      expect(node.eligible).toBe(true);
    });

    it("the hour until the report begins when the instance is in service", async () => {
      const { clock, node, mails, letIn } = await withNewNode([HOOK], (file) => file);
      await clock.advance(70 * 60);
      letIn();
      await clock.advance(10 * 60);
      expect(node.eligible).toBe(false);
      expect(mails().filter(({ text }) => /never\s+been\s+eligible/.test(text))).toEqual([]);
    });
  });
});
