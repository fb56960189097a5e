import { expect, it, onTestFinished } from "vitest";
import { runCheck } from "../../cli/doctor/finding.ts";
import { checkProbe } from "../../cli/doctor/probes.ts";
import { sdkCall } from "../../core/clients/aws/sdk.ts";
import { Group } from "../../core/contracts/config/groups.ts";
import { VirtualClock } from "../../local/clock.ts";
import { startNomadFace } from "../../local/nomad/http.ts";
import { NomadModel } from "../../local/nomad/model.ts";

async function nomadWith(...hasProbes: boolean[]) {
  const model = new NomadModel(new VirtualClock());
  for (const hasProbe of hasProbes) model.addNode({ hasProbe });
  model.registerJob({ id: "good", namespace: "drover-probe", type: "batch", parameterized: true });
  model.registerJob({ id: "service", namespace: "drover-probe" });
  const face = await startNomadFace(model);
  onTestFinished(() => face.close());
  return { NOMAD_ADDR: face.address, NOMAD_TOKEN: model.managementToken };
}

const group = (heal = {}) => Group.parse({ name: "clients", heal });

it("the doctor suggests heal.probeJob for a group of other machines, unless healing is off", async () => {
  expect(await checkProbe(group(), false, {})).toMatchObject([
    { state: "ok", fix: expect.stringContaining("heal.probeJob") },
  ]);
  expect(await checkProbe(group({ enabled: false }), false, {})).toEqual([]);
});

it.each([
  ["good", "ok"],
  ["service", "wrong"],
  ["unknown", "wrong"],
])("the doctor finds the probe job %s %s", async (id, state) => {
  const results = await checkProbe(group({ probeJob: { id } }), false, await nomadWith());
  expect(results).toMatchObject([{ state }]);
});

it("the doctor counts Drover's machines without a probe, and names the roll", async () => {
  expect(await checkProbe(group(), true, await nomadWith(true, false, false))).toMatchObject([
    { text: expect.stringContaining("2 nodes"), fix: "drover run roll-group clients" },
  ]);
  expect(await checkProbe(group(), true, await nomadWith(true))).toEqual([
    { state: "ok", text: expect.stringMatching(/^all nodes/) },
  ]);
});

it("without NOMAD_ADDR, the doctor advises no roll of machines that it has not looked at", async () => {
  expect(await checkProbe(group(), true, {})).toEqual([
    { state: "ok", text: expect.stringContaining("Set NOMAD_ADDR") },
  ]);
});

it("the doctor says that credentials are missing, and not that AWS has denied a call", async () => {
  const missing = Object.assign(new Error("none"), { name: "CredentialsProviderError" });
  const call = () => sdkCall("ec2", "ec2:DescribeInstances", () => Promise.reject(missing));
  const [{ text }] = await runCheck(["group", call]);
  expect(text).toMatch(/^(no AWS|there are no valid) credentials/);
});
