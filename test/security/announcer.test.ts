import { describe, expect, it } from "vitest";
import { Announcements, EDGE } from "../helpers/announcements.ts";

/**
 * The attacker may put events on Drover's bus, as those who announce nodes outside Auto Scaling do, and runs machines in
 * the network of the provider `azure`.
 */
const ATTACKER = { nodeId: "attacker", address: "198.51.100.66", provider: "azure" };

async function refused(scenario: Announcements, detail: typeof ATTACKER & { name?: string }) {
  scenario.announce(detail);
  await scenario.clock.advance(5);
  expect(await scenario.finished(detail.nodeId)).toBe("reported");
  return (await scenario.record(detail.nodeId))?.finished?.why;
}

describe("an address", () => {
  // A service such as `ssh` of the configuration would lead its clients there.
  it("outside the provider's networks gets no entry, so no service either", async () => {
    const scenario = new Announcements();
    const why = await refused(scenario, { ...ATTACKER, provider: EDGE.provider });
    expect(why).toContain(
      "198.51.100.66 is outside the allowed networks of provider datacenter-frankfurt",
    );
    expect(await refused(scenario, { ...ATTACKER, provider: "nobody" })).toContain(
      "outside the allowed networks",
    );
    expect(scenario.cluster.consul.nodes()).toEqual([]);
  });

  it.each([
    "127.0.0.1",
    "169.254.169.254",
    "0.0.0.0",
    "224.0.0.1",
    "255.255.255.255",
    "::1",
    "::",
    "::ffff:127.0.0.1",
    "::FFFF:a9fe:a9fe",
    "64:ff9b::a9fe:a9fe",
    "fd00:ec2::254",
    "fe80::1",
    "fe80::1%eth0",
    "ff02::1",
    "2130706433",
    "127.1",
    "localhost",
    "169.254.169.254.nip.io",
  ])("that is no other machine's, or a name for it, is refused: %s", async (address) => {
    await expectDeadLetter({ ...ATTACKER, address });
  });

  it.each([
    { tcp: "169.254.169.254:80" },
    { http: "http://169.254.169.254/latest/meta-data/" },
    { http: "http://198.51.100.66@169.254.169.254/" },
    { http: "http://[::ffff:169.254.169.254]/" },
    { http: "http://198.51.100.66.nip.io/" },
  ])("is the only one that its check may ask: %j", async (check) => {
    await expectDeadLetter({ ...ATTACKER, check });
  });
});

describe("a name", () => {
  it("of a node that another provider has announced stays with it, and so does its id", async () => {
    const scenario = await Announcements.announced();
    const why = await refused(scenario, { ...ATTACKER, name: EDGE.nodeId });
    expect(why).toContain(`${EDGE.nodeId} belongs to ${EDGE.nodeId} of ${EDGE.provider}`);
    await refused(scenario, { ...ATTACKER, nodeId: EDGE.nodeId });
    expect(scenario.entry()).toMatchObject({ address: EDGE.address });
    expect(scenario.cluster.consul.nodes()).toHaveLength(1);
  });

  it("of a Consul server marks nothing, and a withdrawal does not force it out when it is away", async () => {
    const scenario = new Announcements();
    const { consul } = scenario.cluster;
    consul.startAgent({ name: "server-1", token: consul.managementToken });
    await scenario.clock.advance(30);
    const before = structuredClone(scenario.entry("server-1")?.meta);
    await refused(scenario, { ...ATTACKER, name: "server-1" });
    await refused(scenario, { ...ATTACKER, nodeId: "server-1" });
    expect(scenario.entry("server-1")?.meta).toEqual(before);
    consul.stopAgent("server-1");
    await scenario.clock.advance(60);
    for (const nodeId of ["attacker", "server-1"]) {
      scenario.withdraw(nodeId);
      await scenario.clock.advance(5);
      expect(await scenario.finished(nodeId)).toBe("deregistered");
    }
    expect(scenario.entry("server-1")?.checks.get("serfHealth")?.status).toBe("critical");
  });

  it.each(["i-0123456789abcdef0", "I-0123456789ABCDEF0", "ip-10-0-0-12"])(
    "of an EC2 instance is refused, whether it has joined or not: %s",
    async (name) => {
      await expectDeadLetter({ ...ATTACKER, name });
      await expectDeadLetter({ ...ATTACKER, nodeId: name });
    },
  );

  it("of a Nomad client that is away does not have it purged by a withdrawal", async () => {
    const scenario = new Announcements();
    const { nomad } = scenario.cluster;
    const { id } = nomad.addNode({ name: "batch-7" });
    nomad.stopAgent(id);
    await scenario.clock.advance(60);
    scenario.withdraw("batch-7");
    expect(await scenario.finished("batch-7")).toBe("deregistered");
    expect(nomad.node(id)?.status).toBe("down");
  });
});

/** An event that can't be right is kept for a person to look at, and changes nothing. */
async function expectDeadLetter(detail: object): Promise<void> {
  const scenario = new Announcements();
  scenario.announce(detail);
  await scenario.clock.advance(1_000);
  expect(scenario.cluster.consul.nodes()).toEqual([]);
  expect(scenario.queuesOf.get("register-node")?.deadLetters.bodies()).toHaveLength(1);
}
