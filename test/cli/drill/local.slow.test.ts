import { afterAll, expect, it } from "vitest";
import { SAMPLE_CONFIG } from "../../../local/stack/config.ts";
import { registerSampleJobs } from "../../../local/stack/sample-jobs.ts";
import { startLocalStack } from "../../../local/stack/stack.ts";
import { outsideGate } from "../../helpers/gate.ts";
import { until } from "../../helpers/wait.ts";
import { drover } from "../in-process.ts";
import { pressCtrlC } from "./world.ts";

const { cluster, environment, stop } = await startLocalStack({ config: SAMPLE_CONFIG });
afterAll(stop);
registerSampleJobs(cluster);
const { nomad, aws } = cluster;
const drill = (names: string, variables = {}) =>
  drover(["drill", ...names.split(" "), "--yes"], { ...environment, ...variables });
const drillJobs = () => [...nomad.state.jobs.keys()].filter((key) => key.includes("drover-drill"));

it.each([
  ["scale-in server", {}, "server: it needs a deployed cluster"],
  ["scale-in database", {}, "database: it needs a deployed cluster"],
  ["scale-in alarm", {}, "alarm: it needs a deployed cluster"],
  ["scale-in", { DROVER_NOMAD_MODEL: undefined }, "without --real nomad"],
  ["scale-in", { NOMAD_ADDR: environment.CONSUL_HTTP_ADDR }, "NOMAD_ADDR is not the model's"],
])("drill %s with %o is refused before it begins", async (names, variables, text) => {
  expect(await drill(names, variables)).toEqual({
    code: 2,
    stdout: expect.stringContaining(text),
    stderr: "",
  });
});

it("after Ctrl-C before the fault, a drill says that it has caused none", async () => {
  const running = drill("scale-in");
  await until(() => drillJobs().length > 0);
  pressCtrlC();
  const stderr = expect.stringMatching(/requests are simulated.*has caused no fault/s);
  expect(await running).toMatchObject({ code: 130, stderr });
  expect(drillJobs()).toEqual([]);
});

outsideGate(() => {
  it("verify passes, and says what is simulated and what is left out", async () => {
    expect(await drover(["verify"], environment)).toMatchObject({
      code: 0,
      stdout: expect.stringMatching(/^ok +Consul name/m),
      stderr: expect.stringMatching(/are simulated.*"secret" is left out/s),
    });
  });

  it("only a power loss costs requests, and the broken samples stay problems", async () => {
    const { code, stdout } = await drill("scale-in power-loss");
    expect(stdout).toMatch(/scale-in: .*; 0 of \d\d+ simulated requests failed/);
    expect(stdout).toMatch(/power-loss: .*; [1-9]\d* of \d\d+ simulated requests failed/);
    expect([code, drillJobs()]).toEqual([0, []]);
    const status = await drover(["status"], environment);
    for (const job of ["checkout", "reports"]) expect(status.stdout).toContain(`Service ${job} `);
  });

  it("after Ctrl-C during the repair, a drill says how to follow it", async () => {
    const { withoutShutdown } = aws.ec2;
    const { size } = withoutShutdown;
    const running = drill("power-loss");
    await until(() => withoutShutdown.size > size);
    pressCtrlC();
    const stderr = expect.stringContaining(
      `drover history ${[...withoutShutdown].at(-1)} --follow`,
    );
    expect(await running).toMatchObject({ code: 130, stderr });
  });
});
