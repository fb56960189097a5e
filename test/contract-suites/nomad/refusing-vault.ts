import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";

/** A stand-in on loopback for a Vault that is healthy, and refuses every login. */
export async function startRefusingVault() {
  const server = createServer(({ url = "" }, response) => {
    const isStatus = url.startsWith("/v1/sys/seal-status");
    const body = isStatus ? { initialized: true, version: "2.0.1" } : { errors: ["no such role"] };
    response.writeHead(isStatus ? 200 : 400, { "content-type": "application/json" });
    response.end(JSON.stringify(body));
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  const address = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { address, close: () => server.close() };
}
