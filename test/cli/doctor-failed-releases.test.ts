import { once } from "node:events";
import { createServer } from "node:http";
import { expect, it, onTestFinished } from "vitest";
import { checkDeploymentGc } from "../../cli/doctor/failed-releases.ts";
import { VirtualClock } from "../../local/clock.ts";
import { startNomadFace } from "../../local/nomad/http.ts";
import { NomadModel } from "../../local/nomad/model.ts";

/** @param threshold what the agent says; undefined if the token may not ask. */
async function check(version: string, threshold?: string) {
  const model = new NomadModel(new VirtualClock(), { version });
  const face = await startNomadFace(model);
  onTestFinished(() => face.close());
  const headers = { "X-Nomad-Token": model.managementToken };
  const server = createServer(async ({ url }, response) => {
    if (url !== "/v1/agent/self")
      response.end(await (await fetch(`${face.address}${url}`, { headers })).text());
    else if (threshold === undefined) response.writeHead(403).end("Permission denied");
    else response.end(JSON.stringify({ config: { Server: { DeploymentGCThreshold: threshold } } }));
  }).listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return checkDeploymentGc({ NOMAD_ADDR: `http://127.0.0.1:${server.address().port}` });
}

it.each([
  ["is not set", ""],
  ["can't be read", undefined],
])("the doctor names deployment_gc_threshold if it %s", async (_, threshold) => {
  expect(await check("2.0.7", threshold)).toMatchObject([
    { state: "ok", fix: expect.stringContaining('deployment_gc_threshold = "720h"') },
  ]);
});

it("the doctor has no advice if the setting is there, or would do nothing", async () => {
  expect(await check("2.1.1", "168h")).toEqual([{ state: "ok", text: expect.any(String) }]);
  expect(await check("2.0.4", "")).toEqual([]);
  expect(await checkDeploymentGc({})).toEqual([]);
});
