// The shell is in production's folder, and NOMAD_ADDR still leads to staging, as a tunnel on localhost often does.
import { once } from "node:events";
import { createServer } from "node:http";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { openConsole } from "../../cli/commands/console.ts";
import { connectTable } from "../../cli/deployment.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { VirtualClock } from "../../local/clock.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { openServices } from "../../views/services.ts";
import { bindToDeployment } from "../../views/sources/same-cluster.ts";
import { askServer } from "../../views/sources/servers.ts";
import { runCli, startCliWorld } from "../helpers/cli.ts";
import { gateRow, outsideGate } from "../helpers/gate.ts";
import { observedCluster } from "../helpers/observed.ts";

const ANOTHER = "NOMAD_ADDR seems to lead to another cluster";

/** A healthy cluster whose nodes and instances have other ids than production's. */
async function startStaging(instances = 3) {
  const clock = new VirtualClock();
  const world = await startCliWorld({ seed: 7 }, clock);
  onTestFinished(world.stop);
  const { cluster } = world;
  for (let n = 0; n < 10; n++) cluster.aws.ec2.run({ running: true });
  if (instances > 0) cluster.addGroup({ name: "staging", instances, hooks: [] });
  cluster.nomad.registerJob({ id: "web", count: 3 });
  await clock.advance(60);
  return { ...world, clock, nomad: cluster.nomad };
}

/** Production, where `checkout` is down. */
async function inProduction(shell: "staging" | "production") {
  const staging = await startStaging();
  const production = await observedCluster();
  production.nomad.registerJob({ id: "checkout", fault: "pull" });
  await production.clock.advance(300);
  const { nomad, environment } = { staging, production }[shell];
  const NOMAD_TOKEN = nomad.createToken(DROVER_NOMAD_TOKEN);
  Object.assign(production.environment, { NOMAD_ADDR: environment.NOMAD_ADDR, NOMAD_TOKEN });
  async function print(command: string): Promise<string> {
    const run = await production.printed(...command.split(" "), "--config", production.output);
    return `${run.stdout} ${run.stderr}`.replace(/\s+/g, " ");
  }
  return { ...production, print };
}

it.each(
  gateRow([
    ["services", "staging"],
    ["status", "staging"],
    ["services", "production"],
  ] as const),
)("drover %s names production's outage if NOMAD_ADDR leads to %s", async (command, shell) => {
  const printed = await (await inProduction(shell)).print(command);
  expect(printed).toContain("checkout");
  expect(printed).not.toContain("no problems");
  expect(printed.includes(ANOTHER)).toBe(shell === "staging");
});

outsideGate(() => {
  it("the other commands that read Nomad say so", async () => {
    const { print } = await inProduction("staging");
    for (const command of ["nodes", "logs web", "verify", "doctor", "history 0a1b2c3d"])
      expect(await print(command), command).toContain(ANOTHER);
    expect(await print("run drain-nodes client-1 --reason test")).toContain(ANOTHER);
    expect(await print("services web")).toContain(
      `No allocations are shown. Nomad can't be read: ${ANOTHER}`,
    );
  });

  it("the console gets no answer of the other cluster", async () => {
    const { print, output, environment } = await inProduction("staging");
    // Copies the table, and sets the variables.
    await print("services");
    const served = await openConsole({ config: output }, environment);
    onTestFinished(served.close);
    const { origin, hash } = new URL(served.address());
    const token = hash.replace("#token=", "");
    const login = await fetch(`${origin}/login?key=${token}`, {
      method: "POST",
      headers: { origin },
    });
    const events = await fetch(`${origin}/events?key=${await login.text()}&list=services`, {
      headers: { origin },
    });
    let received = "";
    for await (const text of events.body.pipeThrough(new TextDecoderStream())) {
      received += text;
      if (received.includes("checkout") && received.includes(ANOTHER)) break;
    }
    expect(received).toContain(ANOTHER);
  });
});

describe("a Nomad that has none of the stored list's nodes", () => {
  const GONE = ["ffffffff"];
  it.each([
    ["is refused if it has older nodes", 3, { nodeIds: GONE }, 600, "failed"],
    [
      "is refused if the list is stale, as in an outage",
      3,
      { nodeIds: GONE },
      600,
      "failed",
      3_600,
    ],
    ["is refused if the deployment has no node", 3, { nodeIds: [] }, 600, "failed"],
    ["is refused if it is empty", 0, { nodeIds: GONE }, 600, "failed"],
    ["is asked if it has replaced all its nodes since", 3, { nodeIds: GONE }, -70, "said"],
    ["is asked if both are empty", 0, { nodeIds: [] }, 600, "said"],
    ["is asked if it may have become empty since", 0, { nodeIds: GONE }, 600, "said", 3_600],
    ["is asked if an earlier release has stored the list", 3, {}, 600, "said"],
  ])("%s", async (_, instances, ids, storedAfterSeconds, kind, ageSeconds = 0) => {
    const { clock, services, environment } = await startStaging(instances);
    const at = addSeconds(clock.now(), storedAfterSeconds);
    await services.update(async () => ({ at, services: [], nodes: [], ...ids }));
    for (const [name, value] of Object.entries(environment)) vi.stubEnv(name, value);
    vi.setSystemTime(addSeconds(at, ageSeconds));
    onTestFinished(() => void vi.useRealTimers());
    const variables = bindToDeployment(environment, async () => connectTable());
    expect((await askServer("nomad", variables, async () => "an answer")).kind).toBe(kind);
  });
});

describe("while AWS does not answer", () => {
  it.each([
    ["that is complete", {}],
    ["that lacks Consul's checks", { check: "consul" }],
  ])("a live list %s does not wait for the table", async (_, job) => {
    const { nomad, clock, environment, output } = await observedCluster();
    nomad.registerJob({ id: "api", ...job });
    await clock.advance(60);
    const shell = { ...environment, NOMAD_TOKEN: nomad.createToken(DROVER_NOMAD_TOKEN) };
    const table = () => new Promise<never>(() => {});
    const onUnchecked = vi.fn();
    const variables = bindToDeployment(shell, table, onUnchecked);
    const list = await openServices({ config: readConfigFile(output), table }, variables)();
    expect(list.source).toBe("nomad");
    expect(onUnchecked.mock.calls).toEqual([[expect.stringContaining("no answer within 2 s")]]);
  });

  outsideGate(() =>
    it("the command ends without waiting for its requests", async () => {
      const { nomad, environment, output } = await observedCluster();
      const silent = createServer(() => {}).listen(0, "127.0.0.1");
      await once(silent, "listening");
      onTestFinished(() => silent.close().closeAllConnections());
      const beganAt = performance.now();
      const { code, stdout } = await runCli(["services", "--config", output], {
        ...environment,
        AWS_ENDPOINT_URL: `http://127.0.0.1:${silent.address().port}`,
        NOMAD_TOKEN: nomad.createToken(DROVER_NOMAD_TOKEN),
      });
      expect([code, stdout]).toEqual([0, expect.stringContaining("web")]);
      // The SDK gives up after three attempts of 30 s.
      expect(performance.now() - beganAt).toBeLessThan(30_000);
    }),
  );
});
