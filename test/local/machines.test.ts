import { describe, expect, test } from "vitest";
import { InstanceId } from "../../core/contracts/ids.ts";
import { modelIntroductionsPort } from "../../local/in-process.ts";
import { Launches } from "../helpers/launches.ts";
import { GROUP } from "../helpers/scenario.ts";

describe("a machine that comes up", () => {
  test("waits for its introduction, and for as long as it takes", async () => {
    const world = new Launches();
    const { aws } = world.cluster;
    aws.faults.deny("ssm:PutParameter");
    const id = world.launchOne();
    await world.clock.advance(600);
    expect(aws.managedNodes.find(id)).toMatchObject({ pingStatus: "Online" });
    expect(world.traces(id)).not.toContain("a Nomad node");
    expect(world.traces(id)).not.toContain("a Consul node");
    aws.faults.heal();
    expect(await world.finished(id)).toBe("joined");
  });

  test("says on its console how far it has come, and no secret", async () => {
    const world = new Launches();
    const id = world.launchOne();
    await world.finished(id);
    const { aws, consul, vault } = world.cluster;
    const text = aws.ec2.consoles.read(aws.ec2.get(id), true);
    for (const said of ["Booting", "logged in to Vault", "consul: agent started", "registration"]) {
      expect(text).toContain(said);
    }
    const secrets = [...consul.tokens().map(({ secretId }) => secretId)];
    for (const secret of [...secrets, ...vault.liveTokens().map((token) => token.id)]) {
      expect(text).not.toContain(secret);
    }
  });
});

test.each(["Running", "Stopped"] as const)(
  "a machine in a warm pool of state %s waits for its turn, whatever lies in Parameter Store, and joins then",
  async (state) => {
    const world = new Launches();
    const { aws } = world.cluster;
    aws.autoScaling.putWarmPool(GROUP, { minSize: 1, state, maxPreparedCapacity: 1 });
    const id = InstanceId.parse(world.members().find((each) => !world.instances.includes(each)));
    expect(await world.finished(id)).toBe("warmed");
    const introductions = { path: "/drover/nodes", expiresAfterSeconds: 7_200 };
    await modelIntroductionsPort(aws, introductions).put(id, { nodeName: id });
    await world.clock.advance(4_000);
    expect(world.lifecycleState(id)).toBe(`Warmed:${state}`);
    expect(world.traces(id)).toEqual(["a parameter"]);
    world.launch();
    await world.until(() => world.lifecycleState(id) === "InService");
    expect(world.node(id)).toMatchObject({ name: id, status: "ready" });
  },
);
