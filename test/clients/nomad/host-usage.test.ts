import { expect, onTestFinished, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { readHostUsage } from "../../../core/clients/nomad/host-usage.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { NODE_ID } from "../../helpers/nomad-recordings.ts";
import { reply, startScriptedServer } from "../../helpers/scripted-server.ts";

test("a client's busy cores are used to at most 100%", async () => {
  const server = await startScriptedServer((_, response) =>
    reply(response, 200, {
      CPU: [{ TotalPercent: 100.0000000080844 }],
      Memory: { Total: 4_000, Available: 1_000 },
      AllocDirStats: { Size: 0, UsedPercent: 0 },
    }),
  );
  const { http, close } = openApi(NOMAD, { address: server.address, token: async () => "token" });
  onTestFinished(async () => {
    close();
    await server.close();
  });
  expect(await readHostUsage(http, NODE_ID)).toEqual({
    cpu: { size: 1, usedPercent: 100 },
    memory: { size: 4_000, usedPercent: 75 },
    disk: undefined,
  });
});
