import { afterAll, beforeAll, describe, expect, it } from "vitest";
import {
  type Cluster,
  type OwnCluster,
  operator,
  startOwnCluster,
} from "../contract-suites/nomad/clusters.ts";
import { jobBody, runOn } from "../contract-suites/nomad/jobs.ts";
import { program } from "./machinery/programs.ts";
import { drover, history, historyUntil, historyUntilOutcome, wholeHistory } from "./world/cli.ts";
import { HEALING_GROUP, TOLERANCE_SECONDS } from "./world/names.ts";
import { type RealNomadAgents, realNomadAgents } from "./world/real-nomad.ts";
import { backdateLeaders } from "./world/sweep.ts";
import { expectAllDone } from "./world/traces.ts";
import { startWorld, type World } from "./world/world.ts";

/** Its agent dies for good. */
const SICK = "i-00000000000d0d001";
/** Its agent dies at the same time, and is started again by hand. */
const BRIEF = "i-00000000000d0d002";
/** It is on its way out, and a batch task keeps it. */
const LEAVING = "i-00000000000d0d003";
const INSTANCES = [SICK, BRIEF, LEAVING];
const PACK = "pack";
/** The sweep runs once a minute. */
const FOUND_WITHIN_SECONDS = 200;
const SAYS = "nomad.service: Main process exited, code=exited, status=1/FAILURE";

describe("the agent of a real Nomad client dies", () => {
  let nomad: OwnCluster;
  let world: World;
  let agents: RealNomadAgents;
  const startedAt = new Date();
  const failures: unknown[] = [];

  beforeAll(async () => {
    const places = INSTANCES.map((instanceId) => ({ instanceId, zone: "eu-central-1a" }));
    nomad = await startOwnCluster(program("nomad"), places);
    world = await startWorld({
      instances: INSTANCES,
      group: HEALING_GROUP,
      nomadToken: await nomad.createToken("drover"),
      nomadAddress: nomad.address,
    });
    agents = realNomadAgents(world.cluster.aws, nomad, (error) => failures.push(error));
  });

  afterAll(async () => {
    agents?.close();
    await world?.stop();
    await nomad?.stop();
  });

  it("and its instance is replaced when breaker and tolerance allow it, also during a scale-in", async () => {
    const { aws } = world.cluster;
    const [, , leaving] = nomad.nodes;
    if (!leaving) throw new Error("there are three nodes");
    await runOn(nomad, leaving, [{ id: PACK, type: "batch" }]);
    agents.break(SICK, SAYS);
    await Promise.all([agents.kill(SICK), agents.kill(BRIEF)]);
    // The breaker opens only if Nomad has missed both agents when the sweep reports the first.
    await expect.poll(readyNodes, { interval: 1_000 }).toEqual([LEAVING]);
    await backdateLeaders(startedAt);
    const verdict = /^nomad-down: .*so its agents can be restarted.*Nomad +down since/s;
    await historyUntil(SICK, verdict, FOUND_WITHIN_SECONDS);
    await world.terminate(LEAVING);
    await historyUntil(LEAVING, /^drained the node, until/);
    await historyUntil(SICK, /^waits: too many nodes of pool default are unhealthy at once/);
    expect(aws.runCommand.list()).toEqual([]);

    await agents.start(BRIEF);
    await historyUntilOutcome(BRIEF, "recovered");
    await historyUntil(SICK, /^the restart of its agents failed.*status=1\/FAILURE/s);
    await historyUntil(SICK, /^waits: nomad-down since .*: the node has until .* to recover/);
    await historyUntil(SICK, /^handed the node to drain-client to be replaced/);
    expect(world.lifecycleState(LEAVING)).toBe("Terminating:Wait");

    await operator(nomad, "DELETE", `/v1/job/${PACK}`);
    await historyUntilOutcome(LEAVING, "drained");
    await historyUntil(SICK, /^purged Nomad node/);
    console.info((await drover(["history", SICK])).stdout);

    const at = await times(SICK, {
      held: /too many nodes of pool default/,
      restarted: /^ordered a restart of nomad/,
      reserved: /^reserved a slot in the disruption budget of pool default/,
      replaced: /^handed the node to drain-client to be replaced/,
    });
    expect(at.restarted).toBeGreaterThan(at.held);
    expect(at.replaced).toBeGreaterThanOrEqual(at.reserved);
    expect(at.replaced - (await unwellSince())).toBeGreaterThanOrEqual(TOLERANCE_SECONDS * 1_000);
    expect(aws.runCommand.list().map(({ instanceId }) => instanceId)).toEqual([SICK]);
    const [next = "", ...others] = world.members().filter((id) => id !== BRIEF);
    expect(others).toEqual([]);
    expect(INSTANCES).not.toContain(next);
    await expect.poll(readyNodes, { interval: 500 }).toEqual([BRIEF, next].sort());
    expect(failures).toEqual([]);
    await expectAllDone("heal-node");
  });

  /** When each line was written, in milliseconds. */
  async function times<Name extends string>(id: string, lines: Record<Name, RegExp>) {
    const written = await history(id);
    const timeOf = (line: RegExp) => written.find(({ text }) => line.test(text))?.at.getTime();
    const entries = Object.entries<RegExp>(lines).map(([name, line]) => [
      name,
      timeOf(line) ?? Number.NaN,
    ]);
    return Object.fromEntries(entries) as Record<Name, number>;
  }

  /** Since when the node is unwell, as its last verdict says. */
  async function unwellSince(): Promise<number> {
    const texts = (await history(SICK)).map(({ text }) => text);
    const last = texts.find((text) => text.startsWith("finished, to-be-replaced")) ?? "";
    return Date.parse(/since (\S+ \S+ UTC)/.exec(last)?.[1] ?? "");
  }

  /** The instances whose node takes work. */
  async function readyNodes(): Promise<string[]> {
    const stubs = (await operator(nomad, "GET", "/v1/nodes")) as { ID: string; Status: string }[];
    const ready = stubs.filter(({ Status }) => Status === "ready");
    const nodes = await Promise.all(
      ready.map(({ ID }) => operator(nomad, "GET", `/v1/node/${ID}`)),
    );
    return (nodes as { Attributes: Record<string, string>; SchedulingEligibility: string }[])
      .filter(({ SchedulingEligibility }) => SchedulingEligibility === "eligible")
      .map(({ Attributes }) => Attributes["unique.platform.aws.instance-id"] ?? "")
      .sort();
  }
});

const STOP_SECONDS = 8;

interface Allocation {
  readonly NodeID: string;
  readonly ClientStatus: string;
  readonly TaskStates: Record<string, { readonly FinishedAt: string }>;
}

describe("a real Nomad client", () => {
  let nomad: Cluster;
  let world: World;
  const letGoAt = new Map<string, number>();

  beforeAll(async () => {
    nomad = await startOwnCluster(program("nomad"));
    const instances = nomad.nodes.map(({ instanceId }) => instanceId);
    const nomadToken = await nomad.createToken("drover");
    world = await startWorld({ instances, nomadToken, nomadAddress: nomad.address });
    world.cluster.aws.ec2.onStateChange(({ id, state }) => {
      if (state !== "shutting-down") return;
      letGoAt.set(id, Date.now());
      void nomad.killClient?.(instances.indexOf(id));
    });
  });

  afterAll(async () => {
    await world?.stop();
    await nomad?.stop();
  });

  it("is empty before its instance ends, and purged", async () => {
    const [leaving, staying] = nomad.nodes;
    const job = { id: "orders", type: "system" as const, stopTakesSeconds: STOP_SECONDS };
    await operator(nomad, "POST", "/v1/jobs", jobBody({ ...job, killTimeoutSeconds: 30 }));
    await expect.poll(running).toEqual([leaving.id, staying.id].sort());

    await world.terminate(leaving.instanceId);
    expect((await wholeHistory(leaving.instanceId)).at(-1)).toMatch(/^finished, drained/);

    const [stopped] = (await allocations()).filter(({ NodeID }) => NodeID === leaving.id);
    expect(stopped?.ClientStatus).toBe("complete");
    const finishedAt = Date.parse(stopped?.TaskStates.t?.FinishedAt ?? "");
    expect(finishedAt).toBeLessThan(letGoAt.get(leaving.instanceId) ?? Number.NaN);
    const nodes = (await operator(nomad, "GET", "/v1/nodes")) as { ID: string }[];
    expect(nodes).toMatchObject([
      { ID: staying.id, Status: "ready", SchedulingEligibility: "eligible" },
    ]);
    expect(await running()).toEqual([staying.id]);
  });

  async function allocations(): Promise<Allocation[]> {
    return (await operator(nomad, "GET", "/v1/job/orders/allocations")) as Allocation[];
  }

  /** The nodes on which a task runs. */
  async function running(): Promise<string[]> {
    const all = await allocations();
    return all.flatMap((each) => (each.ClientStatus === "running" ? [each.NodeID] : [])).sort();
  }
});
