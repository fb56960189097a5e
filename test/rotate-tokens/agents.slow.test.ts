import { describe, expect, it } from "vitest";
import { checkRotations } from "../../cli/doctor/rotations.ts";
import { createVariableMirrors } from "../../lambdas/rotate-tokens/clients/mirrors.ts";
import type { AwsModel } from "../../local/aws/model.ts";
import type { VirtualClock } from "../../local/clock.ts";
import { tokenInUse } from "../../local/consul/agents.ts";
import { modelAgentTokens, modelNomadSession } from "../../local/in-process.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import { type AroundCall, Crashes, crashAtAnyCall } from "../helpers/crash.ts";
import { rotatedConsulToken } from "../helpers/rotated-things.ts";
import { allWell, Rotating, standing } from "../helpers/rotating.ts";

const LIMIT_SECONDS = 3_600;
/** So that there are not too many calls to crash at. */
const BRIEF = { verifySeconds: 11 };
const UNREACHABLE = "i-00000000000000002";

function start(crashes = new Crashes(), settings = {}) {
  return new Rotating((clock, around, aws) => rotatedAgents(clock, aws, settings, around), crashes);
}

async function expectAllUse(token: string, world: ReturnType<typeof start>, outcome = "rotated") {
  expect(world.current()).toBe(token);
  expect(await standing(world)).toEqual({ ...allWell(world), outcome });
  expect(new Set(Object.values(world.thing.inUse()))).toEqual(new Set([token]));
}

describe("a token that running agents are given", () => {
  it("is used by all of them before the old one dies, and by the job, whatever call the function dies after", () =>
    crashAtAnyCall(async (crashes) => {
      const world = start(crashes);
      await world.start();
      await world.ended(LIMIT_SECONDS);
      await world.clock.advance(600);
      expect(world.current()).not.toBe(world.thing.first);
      await expectAllUse(world.current(), world);
      const written = world.written();
      expect(written).not.toContain(world.current());
      expect(written).not.toContain(world.thing.first);
    }));

  it("is taken back when one can't be reached, which is named, whatever call the function dies after", () =>
    crashAtAnyCall(async (crashes) => {
      const world = start(crashes, BRIEF);
      world.thing.consul.stopAgent(UNREACHABLE);
      await world.start();
      await world.ended(LIMIT_SECONDS);
      const why = (await world.record())?.last?.why;
      expect(why).toContain(`${UNREACHABLE} did not load the credential within 11 s`);
      expect(why).not.toContain("i-00000000000000001");
      await expectAllUse(world.thing.first, world, "taken-back");
    }));

  it("is reported as in use once they have confirmed it", async () => {
    const world = start();
    await world.start();
    await world.ended(LIMIT_SECONDS);
    expect((await world.record())?.last?.why).toContain("is in use");
    expect(checkRotations({ rotate: { of: world.configured } })).toEqual([]);
  });

  it("waits for one that is away for a while", async () => {
    const world = start();
    world.thing.consul.stopAgent(UNREACHABLE);
    world.at(90, () => world.thing.consul.resumeAgent(UNREACHABLE));
    await world.start();
    await world.ended(LIMIT_SECONDS);
    await expectAllUse(world.current(), world);
  });

  it("is given to those that come into service later; the old one does not die before", async () => {
    const world = start(new Crashes(), { graceSeconds: 900 });
    const { clock, aws } = world;
    await world.start();
    await clock.advance(60);
    aws.autoScaling.setDesiredCapacity(GROUP, 3);
    await clock.advance(1_800);
    expect((await world.record())?.waiting).toMatchObject({ step: "grace" });
    expect(world.thing.living()).toContain(world.thing.first);
    const known = Object.keys(world.thing.inUse());
    const added = aws.ec2.list().find(({ id }) => !known.includes(id))?.id ?? "";
    world.thing.startAgent(added, world.thing.first);
    await world.ended(LIMIT_SECONDS);
    await expectAllUse(world.current(), world);
    expect(Object.keys(world.thing.inUse())).toHaveLength(3);
  });
});

const GROUP = "consul-clients";
const VARIABLE = { path: "nomad/jobs/exporter", namespace: "default" };

/** Agents of Consul that all have the token that is rotated, and a job of Nomad that reads it in a variable. */
function rotatedAgents(clock: VirtualClock, aws: AwsModel, settings: object, around: AroundCall) {
  const thing = rotatedConsulToken(clock, around, {
    agents: { groups: [GROUP], kinds: ["agent", "default"] },
    nomadVariable: VARIABLE,
    ...settings,
  });
  const { consul, first } = thing;
  const nomad = new NomadModel(clock);
  const names = ["i-00000000000000001", "i-00000000000000002"];
  aws.autoScaling.createGroup({ name: GROUP, instances: names.map((id) => ({ id })) });
  /** The machine of this name starts its agent. */
  const startAgent = (name: string, token: string) => {
    const address = aws.ec2.find(name)?.privateIpAddress ?? "";
    consul.startAgent({ name, address, token });
  };
  for (const name of names) startAgent(name, first);
  const agents = () => [...consul.members.agents.values()];
  const copy = () => nomad.variables.get(VARIABLE.namespace, VARIABLE.path)?.items.token;
  const isRefused = (token: string | undefined) => consul.access.caller(token) === "unknown";
  return {
    ...thing,
    variables: createVariableMirrors(modelNomadSession(nomad)),
    agentTokens: modelAgentTokens(consul, async (id) => aws.ec2.find(id)?.privateIpAddress),
    copy,
    problem(token: string) {
      if (isRefused(token)) return "what the secret holds is refused";
      if (isRefused(copy())) return "what the job reads is refused";
      const refused = agents().filter((agent) => agent.running && isRefused(tokenInUse(agent)));
      return refused.length > 0 ? `refused: ${refused.map(({ name }) => name)}` : undefined;
    },
    /** What each agent acts with. */
    inUse: () => Object.fromEntries(agents().map((agent) => [agent.name, tokenInUse(agent)])),
    startAgent,
  };
}
