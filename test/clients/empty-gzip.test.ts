import { expect, it, onTestFinished } from "vitest";
import { createNodeTransport } from "../../core/clients/http/transport.ts";
import { startScriptedServer } from "../helpers/scripted-server.ts";

it("reads a 204 that is marked as compressed, as Nomad answers the deletion of a variable", async () => {
  const { address, close } = await startScriptedServer((_, response) =>
    response.writeHead(204, { "content-encoding": "gzip" }).end(),
  );
  onTestFinished(close);
  const transport = createNodeTransport({ address, requestTimeoutSeconds: 60, maxSockets: 1 });
  onTestFinished(transport.close);
  expect(await transport.send({ method: "DELETE", path: "/v1/var/a" })).toMatchObject({
    status: 204,
    body: "",
  });
});
