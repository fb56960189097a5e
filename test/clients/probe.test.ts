import { once } from "node:events";
import { createServer } from "node:net";
import { expect, it } from "vitest";
import { probeTcp } from "../../core/clients/probe.ts";

it("a TCP probe distinguishes an open port from a refused connection", async () => {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address();
  expect(await probeTcp("127.0.0.1", port)).toBe("open");
  await once(server.close(), "close");
  expect(await probeTcp("127.0.0.1", port)).toBe("refused");
});
