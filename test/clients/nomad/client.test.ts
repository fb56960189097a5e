import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { TlsOptions } from "../../../core/clients/http/transport.ts";
import { createNomad } from "../../../core/clients/nomad/index.ts";
import type { Nomad } from "../../../core/cluster/ports/cluster.ts";
import { NODE_ID, NOMAD_TOKEN, nodeBody, scriptedNomad } from "../../helpers/nomad-recordings.ts";
import {
  reply,
  type Script,
  selfSigned,
  startScriptedServer,
} from "../../helpers/scripted-server.ts";

const request = { deadlineNanoseconds: 6e10, ignoreSystemJobs: true, meta: { drover: "d1" } };

describe("a call", () => {
  test("carries the token and the region, and a drain what was asked for", async () => {
    const { nomad, server } = await scriptedNomad((_, response) => reply(response, 200, {}), {
      region: "eu",
    });
    expect(await nomad.drain(NODE_ID, request)).toBe("done");
    const [heard] = server.heard;
    expect(heard).toMatchObject({ method: "POST", token: NOMAD_TOKEN });
    expect(heard?.url.pathname).toBe(`/v1/node/${NODE_ID}/drain`);
    expect(heard?.url.searchParams.get("region")).toBe("eu");
    expect(JSON.parse(heard?.body ?? "")).toEqual({
      DrainSpec: { Deadline: 60_000_000_000, IgnoreSystemJobs: true },
      Meta: { drover: "d1" },
    });
  });

  test("sends no token header when there is no token", async () => {
    const { nomad, server } = await scriptedNomad(
      (_, response) => reply(response, 200, nodeBody()),
      {
        token: async () => undefined,
      },
    );
    await nomad.node(NODE_ID);
    expect(server.heard[0]?.token).toBeUndefined();
  });
});

describe("words a newer Nomad may have", () => {
  test("a node of unknown status is not down", async () => {
    const { nomad } = await scriptedNomad((_, response) =>
      reply(response, 200, nodeBody({ Status: "hibernating" })),
    );
    expect((await nomad.node(NODE_ID))?.status).toBe("unknown");
  });

  test("an allocation of unknown status has not stopped", async () => {
    const allocation = {
      ID: "b2f3e0a1-0000-4000-8000-000000000000",
      Name: "web.g[0]",
      Namespace: "default",
      JobID: "web",
      TaskGroup: "g",
      ClientStatus: "paused",
      DesiredStatus: "migrate",
      ModifyTime: 1_795_366_495e9,
      Job: { Type: "service", TaskGroups: null },
    };
    const { nomad } = await scriptedNomad((_, response) => reply(response, 200, [allocation]));
    expect(await nomad.allocations(NODE_ID)).toMatchObject([
      { clientStatus: "unknown", desiredStatus: "run" },
    ]);
  });
});

describe("statuses", () => {
  test.each([
    [400, "Request body is empty", "invalid"],
    [401, "", "denied"],
    [403, "Permission denied", "denied"],
    [404, "", "invalid"],
    [405, "Invalid method", "invalid"],
    [429, "Your IP is issuing too many concurrent connections", "throttled"],
    [500, "No cluster leader", "unavailable"],
    [500, "rpc error: failed to get conn: dial tcp", "unavailable"],
    [500, "can not set node's scheduling eligibility to eligible while it is draining", "invalid"],
    [502, "<html>Bad Gateway</html>", "unavailable"],
    [503, "", "unavailable"],
  ])("%i %s: %s, in words that name the call", async (status, text, kind) => {
    const { nomad } = await scriptedNomad((_, response) => reply(response, status, text), {
      retry: { retries: 0 },
    });
    await expect(nomad.drain(NODE_ID, request)).rejects.toMatchObject({
      name: "PortError",
      system: "nomad",
      kind,
      message: expect.stringContaining(`POST /v1/node/${NODE_ID}/drain: Nomad answered ${status}`),
    });
  });

  test("'node not found' also through a server that forwards to the leader", async () => {
    const { nomad } = await scriptedNomad((_, response) =>
      reply(response, 500, "rpc error: node not found"),
    );
    expect(await nomad.drain(NODE_ID, request)).toBeUndefined();
  });

  test("403 says which policy is missing", async () => {
    const { nomad } = await scriptedNomad((_, response) =>
      reply(response, 403, "Permission denied"),
    );
    await expect(nomad.node(NODE_ID)).rejects.toThrow(
      /node \{ policy = "write" \}, operator \{ policy = "read" \} and namespace "\*" \{ capabilities = \["read-job"\] \}/,
    );
  });

  test("an unreachable address is named, with the setting it comes from", async () => {
    const { nomad, server } = await scriptedNomad((_, response) => reply(response, 200, {}), {
      retry: { retries: 0 },
    });
    await server.close();
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({
      kind: "unavailable",
      message: expect.stringMatching(
        new RegExp(`no answer from ${server.address}: .*ECONNREFUSED.*nomad.address`),
      ),
    });
  });

  test("the token never stands in an error, and long texts are cut", async () => {
    const { nomad } = await scriptedNomad((_, response) =>
      reply(response, 500, `token ${NOMAD_TOKEN} is odd ${"x".repeat(5_000)}`),
    );
    const error: Error = await nomad.drain(NODE_ID, request).catch((error) => error);
    expect(error.message).toContain("token [token] is odd");
    expect(error.message).not.toContain(NOMAD_TOKEN);
    expect(error.message.length).toBeLessThan(400);
  });
});

describe("answers", () => {
  test.each([
    ["a field of the wrong kind", nodeBody({ Status: 7 }), "Status"],
    ["a missing field", nodeBody({ CreateIndex: undefined }), "CreateIndex"],
    ["another value", nodeBody({ SchedulingEligibility: "perhaps" }), "SchedulingEligibility"],
    ["no JSON", "<html>", "it is not JSON"],
  ])("%s: can't be read, and the error names it", async (_, body, named) => {
    const { nomad } = await scriptedNomad((_, response) => reply(response, 200, body));
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({
      kind: "invalid",
      message: expect.stringContaining(named),
    });
  });

  test("allocations with jobs too large for a function's memory: the list without jobs is read", async () => {
    const stub = {
      ID: "b2f3e0a1-0000-4000-8000-000000000000",
      Name: "web.g[0]",
      Namespace: "default",
      JobID: "web",
      JobType: "service",
      JobVersion: 0,
      TaskGroup: "g",
      ClientStatus: "running",
      DesiredStatus: "run",
      ModifyTime: 1_795_366_495e9,
    };
    const Job = { Type: "service", TaskGroups: [{ Name: "g", EphemeralDisk: { Migrate: true } }] };
    const whole = `/v1/allocation/${stub.ID}`;
    let misses = 1;
    const { nomad, server } = await scriptedNomad(({ url }, response) => {
      if (url.pathname === whole)
        return misses-- > 0
          ? reply(response, 404, "alloc not found")
          : reply(response, 200, { ...stub, Job });
      if (url.pathname === "/v1/allocations") return reply(response, 200, [stub]);
      response.writeHead(200);
      const send = () => void response.write(" ".repeat(1_000_000), (error) => error || send());
      send();
    });
    await expect(nomad.allocations(NODE_ID)).rejects.toThrow("Drover has not read job web");
    expect(await nomad.allocations(NODE_ID)).toMatchObject([
      { name: "web.g[0]", outline: { disk: "migrate" } },
    ]);
    expect(await nomad.allocations(NODE_ID)).toHaveLength(1);
    const paths = server.heard.map(({ url }) => url.pathname);
    const short = "/v1/allocations";
    expect(paths).toEqual([`/v1/node/${NODE_ID}/allocations`, short, whole, short, whole, short]);
  });

  test("fields nobody reads may be anything", async () => {
    const body = nodeBody({ NodeResources: 7, New: [1] });
    const { nomad } = await scriptedNomad((_, response) => reply(response, 200, body));
    expect(await nomad.node(NODE_ID)).toMatchObject({ id: NODE_ID, status: "ready" });
  });
});

describe("trying again", () => {
  const busyThenWell: Script = (_, response, number) =>
    number < 3
      ? reply(response, number === 1 ? 429 : 500, "busy")
      : reply(response, 200, nodeBody());

  test.each<[string, (nomad: Nomad) => Promise<unknown>]>([
    ["reads", (nomad) => nomad.node(NODE_ID)],
    ["the eligibility write", (nomad) => nomad.setEligibility(NODE_ID, false)],
  ])("%s get through 429 and 500", async (_, call) => {
    const { nomad, server } = await scriptedNomad(busyThenWell);
    await call(nomad);
    expect(server.heard).toHaveLength(3);
  });

  test.each<[string, (nomad: Nomad) => Promise<unknown>]>([
    ["a drain", (nomad) => nomad.drain(NODE_ID, request)],
    ["a purge", (nomad) => nomad.purge(NODE_ID)],
  ])("%s is asked for once", async (_, call) => {
    const { nomad, server } = await scriptedNomad(busyThenWell);
    await expect(call(nomad)).rejects.toMatchObject({ kind: "throttled" });
    expect(server.heard).toHaveLength(1);
  });

  test("a dropped connection is tried again for reads", async () => {
    const { nomad, server } = await scriptedNomad((_, response, number) => {
      if (number === 1) response.destroy();
      else reply(response, 200, nodeBody());
    });
    expect(await nomad.node(NODE_ID)).toMatchObject({ id: NODE_ID });
    expect(server.heard).toHaveLength(2);
  });

  test("ends after some tries, with the last failure", async () => {
    const { nomad, server } = await scriptedNomad((_, response) =>
      reply(response, 500, "No cluster leader"),
    );
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({ kind: "unavailable" });
    expect(server.heard).toHaveLength(5);
  });

  test("ends when the time for all tries is over", async () => {
    // Nothing but the limit for all tries ends this one within the test's own time.
    const { nomad } = await scriptedNomad(() => undefined, {
      requestTimeoutSeconds: 3_600,
      retry: { totalMilliseconds: 300 },
    });
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({ kind: "unavailable" });
  });

  test("a body that stops in the middle is no answer", async () => {
    const { nomad } = await scriptedNomad(
      (_, response) => {
        response.writeHead(200, { "Content-Length": "100" });
        response.write("[");
      },
      { requestTimeoutSeconds: 0.2, retry: { retries: 0 } },
    );
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({
      kind: "unavailable",
      message: expect.stringContaining("no complete response within 0.2 s"),
    });
  });
});

describe("a rotated token", () => {
  const only =
    (token: string): Script =>
    (heard, response) =>
      heard.token === token
        ? reply(response, 200, nodeBody())
        : reply(response, 403, "Permission denied");

  test("is fetched anew once after a 403", async () => {
    const { nomad, server } = await scriptedNomad(only("fresh"), {
      refreshToken: async () => "fresh",
    });
    expect(await nomad.node(NODE_ID)).toMatchObject({ id: NODE_ID });
    expect(server.heard.map(({ token }) => token)).toEqual([NOMAD_TOKEN, "fresh"]);
  });

  test.each([
    ["refused too", "fresh", 2],
    ["still the same", NOMAD_TOKEN, 1],
  ])("that is %s is denied, without further tries", async (_, fresh, calls) => {
    const { nomad, server } = await scriptedNomad(only("another"), {
      refreshToken: async () => fresh,
    });
    await expect(nomad.node(NODE_ID)).rejects.toMatchObject({ kind: "denied" });
    expect(server.heard).toHaveLength(calls);
  });
});

describe("seeing all namespaces", () => {
  test("a yes holds for five minutes and one token, a no not at all", async () => {
    let token = "narrow";
    let now = 0;
    const script: Script = (heard, response) =>
      heard.token === "narrow"
        ? reply(response, 403, "Permission denied")
        : reply(response, 404, "job not found");
    const { nomad, server } = await scriptedNomad(script, {
      token: async () => token,
      now: () => now,
    });
    expect(await nomad.hiddenNamespaces()).toBe("some namespace");
    expect(await nomad.hiddenNamespaces()).toBe("some namespace");
    token = "wide";
    expect(await nomad.hiddenNamespaces()).toBeUndefined();
    now = 299_000;
    expect(await nomad.hiddenNamespaces()).toBeUndefined();
    expect(server.heard).toHaveLength(4);
    now = 301_000;
    expect(await nomad.hiddenNamespaces()).toBeUndefined();
    expect(server.heard).toHaveLength(6);
    token = "narrow";
    expect(await nomad.hiddenNamespaces()).toBe("some namespace");
  });

  test("is not known while Nomad is away", async () => {
    const { nomad } = await scriptedNomad((_, response) =>
      reply(response, 500, "No cluster leader"),
    );
    await expect(nomad.hiddenNamespaces()).rejects.toMatchObject({ kind: "unavailable" });
  });
});

test("asks once in 15 s for what many ask for, a pool and a zone each, and again after a failure", async () => {
  let milliseconds = 0;
  let isAway = false;
  const { nomad, server } = await scriptedNomad(
    (_, response) => (isAway ? reply(response, 500, "no") : reply(response, 200, [])),
    { now: () => milliseconds, retry: { retries: 0 } },
  );
  await Promise.all([nomad.recentPool("default"), nomad.recentPool("default")]);
  milliseconds = 14_999;
  await nomad.recentPool("default");
  expect(server.heard).toHaveLength(1);
  await nomad.recentPool("default", "eu-central-1a");
  await nomad.recentPool("gpu");
  expect(server.heard).toHaveLength(3);
  await nomad.pool("default");
  expect(server.heard).toHaveLength(4);
  milliseconds = 15_000;
  isAway = true;
  await expect(nomad.recentPool("default")).rejects.toMatchObject({ kind: "unavailable" });
  isAway = false;
  expect(await nomad.recentPool("default")).toEqual([]);
  expect(server.heard).toHaveLength(6);
});

const NAME = "server.global.nomad";

describe("TLS with the cluster's own CA and client certificates", () => {
  let ca: string;
  let own: TlsOptions;
  let server: Awaited<ReturnType<typeof startScriptedServer>>;

  beforeAll(async () => {
    const { cert, key } = await selfSigned(NAME);
    ca = cert;
    own = { certificate: cert, privateKey: key };
    const tls = { ca, cert, key, requestCert: true, rejectUnauthorized: true };
    server = await startScriptedServer((_, response) => reply(response, 200, nodeBody()), tls);
  });
  afterAll(() => server.close());

  async function read(tls: TlsOptions) {
    const nomad = createNomad({
      address: server.address,
      token: async () => undefined,
      tls,
      retry: { retries: 0 },
    });
    return nomad.node(NODE_ID).finally(nomad.close);
  }

  test("works with both and the server's name", async () => {
    expect(await read({ ca, ...own, serverName: NAME })).toMatchObject({ id: NODE_ID });
  });

  test.each<[string, () => TlsOptions, string]>([
    ["the CA", () => ({ ...own, serverName: NAME }), "certificate"],
    ["the server's name", () => ({ ca, ...own, serverName: "a.nomad" }), "a.nomad"],
    ["the client certificate that it asks for", () => ({ ca, serverName: NAME }), ""],
  ])("fails without %s, and shows no private key", async (_, tls, text) => {
    const error: Error = await read(tls()).catch((error) => error);
    expect(error).toMatchObject({ kind: "unavailable", message: expect.stringContaining(text) });
    expect(error.message).not.toContain("PRIVATE KEY");
  });
});
