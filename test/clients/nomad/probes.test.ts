import { expect, it } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { createProbes } from "../../../core/clients/nomad/probes.ts";
import { RealClock } from "../../../local/clock.ts";
import { startNomadFace } from "../../../local/nomad/http.ts";
import { NomadModel } from "../../../local/nomad/model.ts";

/** What Nomad 1.11.2 says about a client that has restarted without the plugin. */
const NO_BRIDGE = "$" + "{attr.plugins.cni.version.bridge} semver >= 0.4.0";

it.each([
  [NO_BRIDGE, undefined, "failed"],
  ["memory exhausted", undefined, "unplaced"],
  [NO_BRIDGE, { id: "own", namespace: "drover-probe" }, "unplaced"],
])("a probe that is blocked by %s, with the job %j, is %s", async (reason, job, kind) => {
  const model = new NomadModel(new RealClock());
  const face = await startNomadFace(model);
  const token = model.bootstrap();
  const { http, close } = openApi(NOMAD, { address: face.address, token: async () => token });
  const read = (call, schema) => {
    if (call.path.endsWith("/allocations")) return { value: [] };
    const isJob = call.path.startsWith("/v1/job/");
    return isJob ? { value: { TaskGroups: [{ Name: "run-0" }] } } : http.read(call, schema);
  };
  const blockedGroups = async () => new Map([["run-0", reason]]);
  const run = { nodeId: model.addNode().id, at: new Date(0), job };
  const result = await createProbes({ read }, { blockedGroups }).readProbe(run, new Date());
  close();
  await face.close();
  expect(result).toMatchObject({ kind, why: expect.stringContaining(reason) });
});
