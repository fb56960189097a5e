import { once } from "node:events";
import { createServer, request } from "node:http";
import { connect } from "node:net";

const NAMES = ["http_proxy", "https_proxy", "no_proxy"].flatMap((name) => [
  name,
  name.toUpperCase(),
]);

/** A company's network on loopback: the endpoint in `variables` drops each connection, and the proxy leads every request to `target`. */
export async function startProxy(target: string) {
  const aws = { host: "127.0.0.1", port: Number(new URL(target).port) };
  const hosts: string[] = [];
  const proxy = createServer((asked, answer) => {
    const { host, pathname, search } = new URL(asked.url);
    hosts.push(host);
    const options = {
      ...aws,
      method: asked.method,
      path: pathname + search,
      headers: { ...asked.headers, host: new URL(target).host },
    };
    const sent = request(options, (got) => got.pipe(answer.writeHead(got.statusCode, got.headers)));
    asked.pipe(sent.on("error", () => answer.destroy()));
  }).on("connect", ({ url, headers }, socket) => {
    hosts.push(url);
    socket.on("error", () => {});
    if (headers["proxy-authorization"]) return socket.end("HTTP/1.1 407 Wrong password\r\n\r\n");
    socket.write("HTTP/1.1 200 OK\r\n\r\n");
    return socket.pipe(connect(aws).on("error", () => {})).pipe(socket);
  });
  const firewall = createServer().on("connection", (socket) => socket.destroy());
  const servers = [proxy, firewall];
  // An endpoint at 127.0.0.1 would count as `drover local`.
  for (const server of servers) await once(server.listen(0, "127.0.0.2"), "listening");
  const [url, blocked] = servers.map((server) => `http://127.0.0.2:${server.address().port}`);
  const unset = Object.fromEntries(NAMES.map((name) => [name, undefined]));
  return {
    url,
    blocked,
    hosts,
    variables: { ...unset, AWS_ENDPOINT_URL: blocked, HTTP_PROXY: url, HTTPS_PROXY: url },
    stop(): void {
      for (const server of servers) server.close().closeAllConnections();
    },
  };
}
