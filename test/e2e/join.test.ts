import { readFile } from "node:fs/promises";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { NodeId } from "../../core/contracts/ids.ts";
import { introductionNames } from "../../core/contracts/stored/introduction.ts";
import { vaultOperator } from "../contract-suites/vault/openbao.ts";
import { readSettings } from "./settings.ts";
import { awaitLine, drover, historyUntilOutcome } from "./world/cli.ts";
import { HASTY_GROUP, HASTY_JOIN_SECONDS } from "./world/names.ts";
import { withoutSweep } from "./world/sweep.ts";
import {
  consul,
  expectAllDone,
  FUNCTIONS_LOG,
  introductionOf,
  NOTHING,
  reportOf,
  tracesOf,
} from "./world/traces.ts";
import { startWorld, type World } from "./world/world.ts";

describe("an instance that never becomes healthy", () => {
  let world: World;
  /** The instances of which Auto Scaling gave up the launch. */
  const abandoned: string[] = [];
  /** What was left of each in that moment, which is when another one is launched in its place. */
  const left = new Map<string, ReturnType<typeof tracesOf>>();

  beforeAll(async () => {
    const image = {
      bootSeconds: 2,
      failure: (number: number) =>
        number === 1 ? ({ kind: "consul-critical" } as const) : undefined,
    };
    const launches = { image, idsFrom: 0x10150000 };
    world = await startWorld({ instances: [], group: HASTY_GROUP, launches });
    world.cluster.aws.eventBridge.onEvent(({ "detail-type": type, detail }) => {
      if (type !== "EC2 Instance Launch Unsuccessful") return;
      const { EC2InstanceId } = detail as { EC2InstanceId: string };
      abandoned.push(EC2InstanceId);
      left.set(EC2InstanceId, tracesOf(EC2InstanceId));
    });
  });

  afterAll(() => world?.stop());

  it("abandons an instance that never becomes healthy, once, and takes its credentials back first", async () => {
    const launchedAt = Date.now();
    const sick = await world.launch();
    // It was let in at OpenBao and at Consul.
    await expect
      .poll(() => tracesOf(sick))
      .toMatchObject({
        consulNodes: [sick],
        consulTokens: [{}],
        tokens: [expect.any(String)],
      });

    await expect.poll(() => abandoned).toEqual([sick]);
    expect(Date.now() - launchedAt).toBeGreaterThan(HASTY_JOIN_SECONDS * 1_000);
    // Its agent lives on until EC2 ends the machine, and until then it may have a login to report.
    expect(await left.get(sick)).toEqual({
      ...NOTHING,
      consulNodes: [sick],
      parameters: [{ name: `/drover/nodes/${sick}/report`, version: 2 }],
    });

    const [replacement] = world.members().filter((id) => id !== sick);
    await expect.poll(() => world.lifecycleState(replacement ?? "")).toBe("InService");
    const told = await historyUntilOutcome(sick, "abandoned");
    expect(told.filter((text) => text.endsWith("ABANDON"))).toHaveLength(1);
    expect(told).toContainEqual(expect.stringMatching(/checks of the Consul node .*disk critical/));

    await expect.poll(() => tracesOf(sick)).toEqual(NOTHING);
    expect(abandoned).toEqual([sick]);
  });
});

describe("instances that a group launches", () => {
  let world: World;
  let leaving: string;
  let staying: string;
  /** The event of each instance's launch. */
  const launchEvents = new Map<string, object>();
  /** What was so in the moment when Auto Scaling put an instance into service. */
  const whenInService = new Map<string, Promise<object>>();
  /** Until then the instances' role may read nothing. */
  let roleHasPolicy = false;

  beforeAll(async () => {
    const image = { bootSeconds: 2 };
    const launches = { image, idsFrom: 0x10140000, mayRead: () => roleHasPolicy };
    world = await startWorld({ instances: [], launches });
    const { aws, nomad } = world.cluster;
    // EventBridge delivers at least once.
    aws.eventBridge.delivery = ({ "detail-type": type }) =>
      type.includes("-launch") ? [0, 2] : [0];
    aws.eventBridge.onEvent((event) => {
      const { EC2InstanceId: id } = event.detail as { EC2InstanceId: string };
      const type = event["detail-type"];
      if (type === "EC2 Instance-launch Lifecycle Action") launchEvents.set(id, event);
      if (type === "EC2 Instance Launch Successful") whenInService.set(id, look(id));
    });
    nomad.registerJob({
      id: "orders",
      type: "system",
      stopTakesSeconds: 3,
      killTimeoutSeconds: 30,
    });
  });

  afterAll(() => world?.stop());

  it("gives each new instance one set of credentials of its own, though its event comes twice", async () => {
    [leaving, staying] = await withoutSweep(async () => {
      const ids = [await world.launch(), await world.launch()];
      for (const id of ids) await awaitLine(id, { flow: "join-client" });
      return ids;
    });
    for (const id of [leaving, staying]) {
      await expect
        .poll(() => tracesOf(id))
        .toEqual({
          consulNodes: [],
          consulTokens: [
            expect.objectContaining({ NodeIdentities: [{ NodeName: id, Datacenter: "dc1" }] }),
          ],
          secretIds: [expect.any(String)],
          tokens: [],
          parameters: parametersOf(id, { report: 1 }),
        });
      expect(world.lifecycleState(id)).toBe("Pending:Wait");
    }
  });

  it("lets an instance in that OpenBao, Consul and Nomad know, and not before", async () => {
    roleHasPolicy = true;
    for (const id of [leaving, staying]) {
      await expect.poll(() => world.lifecycleState(id)).toBe("InService");
      expect(await whenInService.get(id)).toEqual({
        nomad: { status: "ready", eligible: true },
        consul: [{ CheckID: "serfHealth", Status: "passing" }],
      });
      const told = await historyUntilOutcome(id, "joined");
      expect(told.filter((text) => !text.startsWith("waits"))).toEqual([
        expect.stringMatching(
          /^its credentials are .*Nomad .*, a Consul token, .*Vault secret id$/,
        ),
        "created the credentials of the instance",
        "the instance has logged in to Vault",
        expect.stringMatching(/^the Nomad node is ready/),
        expect.stringMatching(/^the Consul agent is alive/),
        expect.stringMatching(/^added metadata to Consul's node/),
        "made the node eligible",
        "completed hook drover-launch with CONTINUE",
        expect.stringMatching(/^finished, joined/),
      ]);
    }
  });

  it("has left each with a token of OpenBao's and of Consul's, and with no second set", async () => {
    for (const id of [leaving, staying]) {
      const accessor = await reportOf(id);
      expect(await tracesOf(id)).toEqual({
        consulNodes: [id],
        consulTokens: [expect.objectContaining({ Description: `Made by Drover for node ${id}` })],
        secretIds: [],
        tokens: [accessor],
        parameters: parametersOf(id, { report: 2 }),
      });
      const lookUp = "auth/token/lookup-accessor";
      expect(
        await vaultOperator(readSettings().openBao, "POST", lookUp, { accessor }),
      ).toMatchObject({
        data: { path: "auth/approle/login", meta: { instance_id: id, role_name: "drover-node" } },
      });
      expect(await consul(`/v1/catalog/node/${id}`)).toMatchObject({
        Node: { Node: id, Meta: { instance_id: id, provider: "aws", life_cycle: "on-demand" } },
      });
    }
    await expectAllDone("join-client");
  });

  it("writes no secret into the history or the functions' logs", async () => {
    const { consul: ofConsul, openBao } = readSettings();
    const log = await readFile(FUNCTIONS_LOG, "utf8");
    expect(log).toContain("drover-e2e-join-client");
    const written = [log, ...(await historyUntilOutcome(leaving, "joined"))].join("\n");
    const { nomadIntroductionToken, consulToken, vault } = await introductionOf(leaving);
    const secrets = {
      nomadIntroductionToken,
      consulToken,
      wrappedSecretId: vault?.wrappedSecretId,
      droversConsulToken: ofConsul.droverToken,
      droversSecretId: openBao.drover.secretId,
    };
    for (const [name, secret] of Object.entries(secrets)) {
      expect(secret, name).toEqual(expect.any(String));
      expect(written.includes(secret ?? ""), `${name} is written`).toBe(false);
    }
  });

  it("leaves nothing of an instance that goes, and everything of one that stays", async () => {
    const before = await tracesOf(staying);
    const nodeId = world.cluster.nodeId(leaving);
    await expect.poll(() => world.cluster.running(leaving)).toHaveLength(1);

    await world.terminate(leaving);
    const told = await historyUntilOutcome(leaving, "drained");
    expect(told).toEqual(
      expect.arrayContaining([
        expect.stringMatching(/^drained the node/),
        "completed hook drover-terminate with CONTINUE",
        `removed node ${leaving} from Consul`,
        "revoked its Vault token",
        "revoked its Consul token",
        "deleted the instance's SSM parameters",
        expect.stringMatching(/^purged Nomad node/),
      ]),
    );
    expect(world.cluster.aws.ec2.get(leaving).state).toBe("terminated");
    expect(world.cluster.killed).toEqual([]);
    expect(await tracesOf(leaving)).toEqual(NOTHING);
    expect(world.cluster.nomad.node(nodeId)).toBeUndefined();

    expect(await tracesOf(staying)).toEqual(before);
    expect(world.lifecycleState(staying)).toBe("InService");
    await expectAllDone("drain-client");
  });

  it("makes no credentials for an instance that has gone, when its launch event comes late", async () => {
    const event = JSON.stringify(launchEvents.get(leaving));
    expect(await drover(["put-event", "-", "--now"], event)).toMatchObject({ code: 0 });
    await historyUntilOutcome(leaving, "instance-gone");
    expect(await tracesOf(leaving)).toEqual(NOTHING);
  });

  /** The introduction, written once, and the report, written once more by the instance itself. */
  function parametersOf(id: string, { report: version }: { report: number }) {
    const names = introductionNames("/drover/nodes", NodeId.parse(id));
    return [
      { name: names.introduction, version: 1 },
      { name: names.report, version },
    ];
  }

  async function look(id: string): Promise<object> {
    const { status, eligible } = world.cluster.nomad.node(world.cluster.nodeId(id)) ?? {};
    const checks = (await consul(`/v1/health/node/${id}`)) as { CheckID: string; Status: string }[];
    return {
      nomad: { status, eligible },
      consul: checks.map(({ CheckID, Status }) => ({ CheckID, Status })),
    };
  }
});
