import { describe, expect, test } from "vitest";
import type { HttpRequest, HttpResponse } from "../../core/clients/http/transport.ts";
import { AttemptId } from "../../core/contracts/stored/rotation-item.ts";
import { createConsulSession } from "../../lambdas/rotate-tokens/clients/sessions.ts";
import { consulGossipKey, nomadGossipKey } from "../../lambdas/rotate-tokens/kinds/cluster-keys.ts";
import { consulTokenKind } from "../../lambdas/rotate-tokens/kinds/consul-token.ts";
import { fingerprintOf } from "../../lambdas/rotate-tokens/kinds/gossip.ts";
import { VirtualClock } from "../../local/clock.ts";
import { ConsulModel } from "../../local/consul/model.ts";
import { modelConsulSession, modelNomadSession } from "../../local/in-process.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import { rotationOf } from "../helpers/rotated-things.ts";

const ATTEMPT = AttemptId.parse("00000000-0000-4000-8000-000000000001");
const KEY = Buffer.alloc(32, "first").toString("base64");
const CHOSEN = {
  token: "11111111-1111-4111-8111-111111111111",
  accessor: "22222222-2222-4222-8222-222222222222",
};

/** Drover's calls to a Consul that answers by a script. */
function scripted(script: (request: HttpRequest) => Partial<HttpResponse>) {
  return createConsulSession({
    address: "script:",
    token: async () => "33333333-3333-4333-8333-333333333333",
    retry: { retries: 0 },
    transport: {
      address: "script:",
      send: async (request) => ({ status: 200, headers: {}, body: "{}", ...script(request) }),
      close() {},
    },
  });
}

describe("tokens", () => {
  test("templated policies are asked for as they were, without what Consul made of them", async () => {
    let asked: Record<string, unknown> = {};
    const self = {
      AccessorID: CHOSEN.accessor,
      CreateTime: "2026-01-01T00:00:00Z",
      Description: `drover test rotated ${ATTEMPT}`,
      TemplatedPolicies: [
        {
          TemplateID: "2",
          TemplateName: "builtin/service",
          TemplateVariables: { Name: "web" },
          Datacenters: ["dc1"],
        },
      ],
    };
    const session = scripted(({ method, path, body }) => {
      if (path.includes("/acl/polic")) return { body: "[]" };
      if (method === "PUT") asked = JSON.parse(body ?? "");
      return { body: JSON.stringify(self) };
    });
    await consulTokenKind({
      deployment: "test",
      session,
      rotation: rotationOf("consul-token", { catalogOnly: true }),
    }).mint(ATTEMPT, { token: "44444444-4444-4444-8444-444444444444" }, CHOSEN);
    expect(asked.TemplatedPolicies).toEqual([
      {
        TemplateName: "builtin/service",
        TemplateVariables: { Name: "web" },
        Datacenters: ["dc1"],
      },
    ]);
  });

  test("does not work where Consul keeps something back from it", async () => {
    const testPath = "/v1/catalog/nodes";
    const self = { AccessorID: CHOSEN.accessor, CreateTime: "2026-01-01T00:00:00Z" };
    const session = scripted(({ path }) =>
      path === testPath
        ? { body: "[]", headers: { "x-consul-results-filtered-by-acls": "true" } }
        : { body: JSON.stringify(self) },
    );
    const tokens = consulTokenKind({
      deployment: "test",
      session,
      rotation: rotationOf("consul-token", { testPath }),
    });
    expect(await tokens.test(CHOSEN)).toEqual({
      works: false,
      why: "GET /v1/catalog/nodes: the token's ACLs filter out some of the results",
    });
  });

  test.each([
    [403, "rpc error making call: ACL not found"],
    [403, "ACL not found"],
    [404, "token does not exist: ACL not found"],
  ])("one of which Consul says %d %s is dead", async (status, body) => {
    const tokens = consulTokenKind({
      deployment: "test",
      session: scripted(() => ({ status, body })),
      rotation: rotationOf("consul-token"),
    });
    expect(await tokens.identify(CHOSEN)).toBeUndefined();
  });
});

describe("the gossip key", () => {
  const pool = { Datacenter: "dc1", Segment: "", NumNodes: 3 };

  test("is asked of each pool by itself: the WAN, datacenters, segments", async () => {
    const all = { Keys: { [KEY]: 3 }, PrimaryKeys: { [KEY]: 3 } };
    const listed = [
      { ...pool, ...all, WAN: true, Keys: { [KEY]: 2 } },
      { ...pool, ...all, WAN: false },
      { ...pool, ...all, WAN: false, Segment: "edge", Keys: {} },
    ];
    const session = scripted(() => ({ body: JSON.stringify(listed) }));
    const kind = consulGossipKey(session, new VirtualClock());
    expect(await kind.test({ key: KEY })).toEqual({
      works: false,
      why: "1 of 3 members of the WAN lack the key, 3 of 3 members of segment edge of dc1 lack the key",
    });
  });

  test.each([
    [
      "a count that is none",
      JSON.stringify([{ ...pool, WAN: false, Keys: { [KEY]: "x" } }]),
      "3 of 3 members of the LAN of dc1 lack the key",
    ],
    ["no pool", "[]", "GET /v1/operator/keyring"],
    ["no JSON", `{"${KEY}`, "GET /v1/operator/keyring"],
  ])("is in no message when Consul's answer has %s", async (_, body, text) => {
    const kind = consulGossipKey(
      scripted(() => ({ body })),
      new VirtualClock(),
    );
    const said = await kind.distribute?.({ key: KEY }).catch(String);
    expect(said).toContain(text);
    expect(said).not.toContain(KEY);
  });

  test("reaches members that join before it is used; one that was away all the time stays away", async () => {
    const clock = new VirtualClock();
    const model = new ConsulModel(clock, { gossipKey: KEY });
    const kind = consulGossipKey(modelConsulSession(model), clock);
    const statusOf = (name: string) => model.members.agents.get(name)?.status;
    model.startAgent({ name: "away" });
    await clock.advance(5);
    model.stopAgent("away");
    await clock.advance(30);
    const { value } = await kind.mint(ATTEMPT, { key: KEY }, await kind.generateValue?.(ATTEMPT));
    expect(await kind.distribute?.(value)).toBeUndefined();
    model.startAgent({ name: "late", gossipKey: KEY });
    await clock.advance(5);
    expect(await kind.test(value)).toMatchObject({
      why: "1 of 2 members of the LAN of dc1 lack the key",
    });
    expect(await kind.use?.(value)).toBeUndefined();
    await kind.revoke(fingerprintOf(KEY));
    expect(await kind.test(value)).toEqual({ works: true });
    model.resumeAgent("away");
    await clock.advance(60);
    expect([statusOf("late"), statusOf("away")]).toEqual(["alive", "failed"]);
  });

  test("can't be had of a Consul that does not encrypt", async () => {
    const model = new ConsulModel(new VirtualClock());
    const kind = consulGossipKey(modelConsulSession(model), new VirtualClock());
    await expect(kind.identify({ key: KEY })).rejects.toMatchObject({
      kind: "invalid",
      message: expect.stringContaining("encryption not enabled"),
    });
  });
});

test("a dead server holds the gossip key up until the others know it, and a new one has the key", async () => {
  const clock = new VirtualClock();
  const model = new NomadModel(clock, { gossipKey: KEY, servers: 3 });
  const gossip = nomadGossipKey(modelNomadSession(model), clock);
  const { value } = await gossip.mint(ATTEMPT, { key: KEY }, await gossip.generateValue?.(ATTEMPT));
  model.servers.kill("server-2.global");
  expect(await gossip.distribute?.(value)).toContain("2/3 nodes reported success");
  await clock.advance(45);
  expect(await gossip.distribute?.(value)).toBeUndefined();
  expect(await gossip.use?.(value)).toBeUndefined();
  model.servers.start("server-2.global");
  expect(await gossip.test(value)).toEqual({ works: true });
});

test("a gossip key can't be had of servers that don't encrypt", async () => {
  const gossip = nomadGossipKey(
    modelNomadSession(new NomadModel(new VirtualClock())),
    new VirtualClock(),
  );
  await expect(gossip.identify({ key: KEY })).rejects.toMatchObject({
    kind: "unavailable",
    message: expect.stringContaining("1/1 nodes reported failure"),
  });
  expect(await gossip.distribute?.({ key: KEY })).toContain("1/1 nodes reported failure");
});
