import { resolve4, resolveSrv } from "node:dns/promises";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";

const { NOMAD_HOST_IP_http: ownAddress, NOMAD_TASK_DIR } = process.env;

// An SRV record has the port, too. Consul lists the healthy allocations, in a random order.
async function askHello() {
  let failure;
  for (const { name, port } of await resolveSrv("hello.service.consul")) {
    try {
      const [address] = await resolve4(name);
      const signal = AbortSignal.timeout(2_000);
      const answer = await fetch(`http://${address}:${port}`, { signal });
      if (!answer.ok) throw new Error(`hello answers ${answer.status}`);
      return `Relay on ${ownAddress} asked ${address}:${port}: ${await answer.text()}`;
    } catch (error) {
      // Consul needs some seconds to notice a dead node, so try the next one.
      failure = error;
    }
  }
  throw failure;
}

async function answerTo(path) {
  if (path === "/health") return "ok\n";
  if (path === "/template") return readFile(`${NOMAD_TASK_DIR}/hello.txt`);
  return askHello();
}

const server = createServer((request, response) =>
  answerTo(request.url).then(
    (text) => response.end(text),
    (error) => response.writeHead(502).end(`${error}\n`),
  ),
);

server.keepAliveTimeout = 100_000;
server.listen(8080);
for (const signal of ["SIGINT", "SIGTERM"]) process.on(signal, () => server.close());
