import { hash, randomBytes, timingSafeEqual } from "node:crypto";
import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { extname } from "node:path";
import { json } from "node:stream/consumers";
import { pipeline } from "node:stream/promises";
import { constants, createGzip, gzipSync } from "node:zlib";
import * as z from "zod";
import { printError } from "../../cli/output.ts";
import { explain, UserError } from "../../views/errors.ts";
import { describe } from "../../views/sources/source.ts";
import { type Deployment, watchCluster } from "../../views/sources/watch.ts";
import { Actions, commandFor, whyReadOnly } from "./actions.ts";
import { streamUpdates } from "./stream.ts";

export interface ServedConsole {
  /** The address to open. Its token lets one browser in; then there is a new one. */
  address(): string;
  close(): Promise<void>;
}

const MOST_BODY_BYTES = 65_536;

/**
 * Serves the console on 127.0.0.1. Every web page and every user of the machine can reach that, so each request has to
 * name this host, come from this origin, and, for all but the page's own files, have the key.
 * @param port 0 takes a free one.
 * @param onLogin hears the next address when a browser has used one.
 */
export async function startConsole(
  deployment: Deployment,
  port: number,
  onLogin: (next: string) => void,
): Promise<ServedConsole> {
  const cluster = watchCluster(deployment);
  const actions = new Actions(cluster);
  const { files, headers } = await loadPage();
  // Not a cookie: browsers send those to every port of a host, and so to every other local server.
  const key = newSecret();
  let token = newSecret();
  const server = createServer().listen(port, "127.0.0.1");
  await once(server, "listening");
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  const origin = `http://${host}`;
  const address = () => `${origin}/#token=${token}`;

  async function serve(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { method, headers: sent } = request;
    if (sent.host !== host) return answer(response, 403, `open the console as ${origin}`);
    // Browsers name the origin of every POST.
    if (sent.origin !== origin && (sent.origin !== undefined || method !== "GET"))
      return answer(response, 403, "other origins may not use the console");
    const { pathname, searchParams } = new URL(request.url ?? "/", origin);
    const file = files.get(pathname);
    if (file)
      return response
        .writeHead(200, { "content-type": file.type, "content-encoding": "gzip" })
        .end(file.body);
    const route = `${method} ${pathname}`;
    // In the query, since an EventSource can't send headers.
    if (!isSame(searchParams.get("key") ?? "", route === "POST /login" ? token : key)) {
      return answer(response, 401, "open the latest address that the console has printed");
    }
    switch (route) {
      case "POST /login":
        token = newSecret();
        onLogin(address());
        // In `drover local`, agents were still joining at the first read.
        cluster.sources.consul.expire();
        return answer(response, 200, key);
      case "GET /events":
        response.writeHead(200, {
          "content-type": "text/event-stream",
          "content-encoding": "gzip",
        });
        return pipeline(
          streamUpdates(cluster, actions, searchParams),
          createGzip({ flush: constants.Z_SYNC_FLUSH }),
          response,
        );
      case "POST /command":
        return answer(response, 200, commandFor(cluster, await readBody(request)));
      case "POST /dry-run":
      case "POST /run": {
        const readOnly = whyReadOnly(cluster);
        if (readOnly) return answer(response, 403, readOnly);
        const body = await readBody(request);
        return answer(
          response,
          200,
          await (pathname === "/run" ? actions.run(body) : actions.dryRun(body)),
        );
      }
      default:
        return answer(response, 404, "there is no such page");
    }
  }

  server.on("request", (request, response) => {
    response.setHeaders(headers);
    serve(request, response).catch((error: Error) => fail(response, error));
  });
  // The first answers arrive while the user opens the address.
  for (const source of Object.values(cluster.sources)) void source.refresh();
  return {
    address,
    async close() {
      server.close().closeAllConnections();
      await once(server, "close");
    },
  };
}

const newSecret = () => randomBytes(24).toString("base64url");

function isSame(one: string, other: string): boolean {
  return timingSafeEqual(hash("sha256", one, "buffer"), hash("sha256", other, "buffer"));
}

function readBody(request: IncomingMessage): Promise<unknown> {
  if (Number(request.headers["content-length"]) <= MOST_BODY_BYTES) return json(request);
  throw new UserError(`a request needs a Content-Length of at most ${MOST_BODY_BYTES}`);
}

function answer(response: ServerResponse, status: number, text: string): void {
  response.writeHead(status, { "content-type": "text/plain; charset=utf-8" }).end(text);
}

function fail(response: ServerResponse, error: Error): void {
  if (response.headersSent) {
    // Every stream ends because its browser goes away.
    const hasLeft = "code" in error && String(error.code).startsWith("ERR_STREAM_");
    if (!hasLeft) printError(`drover: the console's stream has failed: ${explain(error)}`);
    response.destroy();
  } else if (error instanceof z.ZodError || error instanceof SyntaxError)
    answer(response, 400, "the request is malformed");
  else answer(response, error instanceof UserError ? 400 : 502, describe(error));
}

const PAGE = new URL("../page/", import.meta.url);
const LIBRARIES = ["preact", "preact/hooks", "htm", "htm/preact"];
/** Only the page of a job loads the module, which is not the package's main file. */
const UPLOT = { uplot: "uplot/dist/uPlot.esm.js", "uplot.css": "uplot/dist/uPlot.min.css" };
const TYPES: Readonly<Record<string, string>> = {
  ".html": "text/html; charset=utf-8",
  ".css": "text/css",
  ".svg": "image/svg+xml",
  ".ts": "text/javascript",
  ".js": "text/javascript",
  ".mjs": "text/javascript",
};

/** The page's files by their paths, and the headers of every answer. TypeScript only loses its types. */
async function loadPage() {
  const imports = JSON.stringify({
    imports: Object.fromEntries([...LIBRARIES, "uplot"].map((name) => [name, `/lib/${name}`])),
  });
  const places = [
    ...(await readdir(PAGE)).map((name) => [pathOf(name), new URL(name, PAGE)] as const),
    ...LIBRARIES.map((name) => [`/lib/${name}`, new URL(import.meta.resolve(name))] as const),
  ];
  // Otherwise the browser would learn of each module only from the one that imports it.
  const preloads = places
    .filter(([path]) => /^\/lib\/|\.ts$/.test(path))
    .map(([path]) => `<link rel="modulepreload" href="${path}">`);
  for (const [name, file] of Object.entries(UPLOT))
    places.push([`/lib/${name}`, new URL(import.meta.resolve(file))]);
  const files = new Map<string, { readonly type: string; readonly body: Buffer }>();
  for (const [path, place] of places) {
    const type = TYPES[extname(place.pathname)];
    if (!type) continue;
    const text = (await readFile(place, "utf8")).replace(
      "<!-- import map -->",
      `<script type="importmap">${imports}</script>${preloads.join("")}`,
    );
    files.set(path, {
      type,
      body: gzipSync(place.pathname.endsWith(".ts") ? await withoutTypes(path, text) : text),
    });
  }
  const headers = new Headers({
    "content-security-policy": `default-src 'none'; script-src 'self' 'sha256-${hash("sha256", imports, "base64")}'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'`,
    "cross-origin-opener-policy": "same-origin",
    "cross-origin-resource-policy": "same-origin",
    "referrer-policy": "same-origin",
    "x-content-type-options": "nosniff",
    "cache-control": "no-store",
  });
  return { files, headers };
}

/** The package has the page's modules as `.js` files, which still import each other as `.ts`. */
function pathOf(name: string): string {
  return name === "index.html" ? "/" : `/${name.replace(/\.js$/, ".ts")}`;
}

/** Only a checkout needs this, and has the library. */
async function withoutTypes(path: string, text: string): Promise<string> {
  const { transform } = await import("rolldown/utils");
  const { code, errors } = await transform(path, text);
  if (errors.length > 0) throw errors[0];
  return code;
}
