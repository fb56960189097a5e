import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { VirtualClock } from "../../local/clock.ts";
import { startConsulFace } from "../../local/consul/http.ts";
import { ConsulModel } from "../../local/consul/model.ts";
import { type CliWorld, record, startCliWorld } from "../helpers/cli.ts";
import { reply, selfSigned, startScriptedServer } from "../helpers/scripted-server.ts";
import { drover, rowsOf } from "./in-process.ts";

describe("what Consul says", () => {
  const [ALIVE, DEAD, WITHOUT, GONE] = [
    "i-00000000000abc000",
    "i-00000000000abc001",
    "i-00000000000abc002",
    "i-00000000000abc009",
  ];
  const EXTERNAL = "frankfurt-7";
  const READS_NODES = { nodePrefix: { "": "read" } } as const;

  let world: CliWorld;
  let model: ConsulModel;
  let consul: Awaited<ReturnType<typeof startConsulFace>>;

  beforeAll(async () => {
    world = await startCliWorld();
    world.cluster.addGroup({ name: "nomad-clients", instances: [ALIVE, DEAD, WITHOUT] });
    const clock = new VirtualClock();
    model = new ConsulModel(clock);
    consul = await startConsulFace(model);
    const token = model.managementToken;
    model.startAgent({ name: ALIVE, token });
    model.startAgent({ name: "ip-10-0-0-1", token, meta: { instance_id: DEAD } });
    model.startAgent({ name: GONE, token });
    await clock.advance(30);
    model.stopAgent("ip-10-0-0-1");
    await clock.advance(30);
    model.catalog.register({
      name: EXTERNAL,
      address: "192.0.2.7",
      meta: { "external-node": "true", "external-probe": "true", instance_id: EXTERNAL },
      checks: [
        { id: "tcp", name: "tcp", status: "warning", output: "", serviceId: "", definition: {} },
      ],
    });
    await world.remember(record("registered", { nodeId: EXTERNAL, flow: "register-node" }));
    await world.remember(record("registered", { nodeId: "frankfurt-8", flow: "register-node" }));
  });
  afterAll(async () => {
    await consul.close();
    await world.stop();
  });

  const nodes = (environment: Record<string, string | undefined>, ...args: string[]) =>
    drover(["nodes", ...args], { ...world.environment, ...environment });

  it("stands beside the rest, of external nodes too", async () => {
    const environment = {
      CONSUL_HTTP_ADDR: consul.address.replace("http://", ""),
      CONSUL_HTTP_TOKEN: model.createToken(READS_NODES),
    };
    const { code, stdout, stderr } = await nodes(environment, "--json");
    expect(stderr).toBe("");
    const said = JSON.parse(stdout).nodes.map(
      (node: { node: string; consul: { health: string }[]; disagreements: { kind: string }[] }) => [
        node.node,
        ...node.consul.map(({ health }) => health),
        ...node.disagreements.map(({ kind }) => kind),
      ],
    );
    expect(said).toEqual([
      [ALIVE, "passing"],
      [DEAD, "critical", "in-service-but-critical"],
      [WITHOUT, "in-service-without-consul-node"],
      [EXTERNAL, "warning"],
      ["frankfurt-8", "registered-but-not-in-consul"],
      [GONE, "passing", "consul-node-without-instance"],
    ]);
    expect(code).toBe(0);
    const table = rowsOf((await nodes(environment)).stdout).join("\n");
    expect(table).toMatch(/abc000 .*│ alive /);
    expect(table).toMatch(/frankfurt-7 .*│ external, warning │ register-node: registered /);
  });

  it.each([
    ["no token", undefined],
    ["a token for some nodes", { nodePrefix: { "i-0": "read" } } as const],
  ])("with %s is not taken for all there is", async (_, token) => {
    const { code, stdout, stderr } = await nodes({
      CONSUL_HTTP_ADDR: consul.address,
      CONSUL_HTTP_TOKEN: token && model.createToken(token),
    });
    expect(stderr).toBe(
      "drover: Consul: GET /v1/catalog/nodes: Consul leaves nodes out that the token may not read: " +
        'the token needs node_prefix "" and service_prefix "" { policy = "read" }\n',
    );
    expect(rowsOf(stdout).join("\n")).toMatch(/abc002 .* ready, eligible, default │ no answer │/);
    expect(stdout).toContain("3 nodes, 0 with disagreements");
    expect(code).toBe(1);
  });

  it("is not taken for all when a newer Consul says in a header that it is not", async () => {
    const newer = await startScriptedServer(({ url }, response) => {
      if (url.pathname === "/v1/internal/acl/authorize") reply(response, 404, "Invalid URL path");
      else reply(response, 200, [], { "X-Consul-Results-Filtered-By-ACLs": "true" });
    });
    const { code, stderr } = await nodes({ CONSUL_HTTP_ADDR: newer.address });
    await newer.close();
    expect(stderr).toContain("Consul leaves nodes out that the token may not read");
    expect(code).toBe(1);
  });

  it("is said to anybody by a Consul without ACLs", async () => {
    const open = new ConsulModel(new VirtualClock(), { acl: false });
    open.catalog.register({ name: EXTERNAL, address: "192.0.2.7" });
    const face = await startConsulFace(open);
    const { code, stdout, stderr } = await nodes({ CONSUL_HTTP_ADDR: face.address });
    await face.close();
    expect(stderr).toBe("");
    expect(rowsOf(stdout).join("\n")).toMatch(
      /frankfurt-7 .*│ unchecked │ register-node: registered /,
    );
    expect(code).toBe(0);
  });

  it("may be that the token is unknown", async () => {
    const { stderr } = await nodes({
      CONSUL_HTTP_ADDR: consul.address,
      CONSUL_HTTP_TOKEN: "11111111-2222-3333-4444-555555555555",
    });
    expect(stderr).toBe(
      "drover: Consul: GET /v1/catalog/nodes: Consul answered 403 (ACL not found). The token " +
        'in CONSUL_HTTP_TOKEN is unknown, expired or lacks node_prefix "" { policy = "read" }\n',
    );
  });
});

describe("a Nomad behind mutual TLS", () => {
  const NAME = "server.global.nomad";

  let world: CliWorld;
  let server: Awaited<ReturnType<typeof startScriptedServer>>;
  let folder: string;

  beforeAll(async () => {
    world = await startCliWorld();
    const { cert, key } = await selfSigned(NAME);
    folder = mkdtempSync(join(tmpdir(), "drover-tls-"));
    writeFileSync(join(folder, "cert.pem"), cert);
    writeFileSync(join(folder, "key.pem"), key);
    const tls = { cert, key, ca: cert, requestCert: true, rejectUnauthorized: true };
    server = await startScriptedServer((_, response) => reply(response, 200, []), tls);
  });
  afterAll(async () => {
    await server.close();
    await world.stop();
    rmSync(folder, { recursive: true });
  });

  it("is read with the CA, the client certificate and the server's name", async () => {
    const { code, stdout, stderr } = await drover(["nodes", "--json"], {
      ...world.environment,
      NOMAD_ADDR: server.address,
      NOMAD_CACERT: join(folder, "cert.pem"),
      NOMAD_CLIENT_CERT: join(folder, "cert.pem"),
      NOMAD_CLIENT_KEY: join(folder, "key.pem"),
      NOMAD_TLS_SERVER_NAME: NAME,
    });
    expect(stderr).toBe("");
    expect(JSON.parse(stdout)).toMatchObject({ sources: { nomad: "said" }, nodes: [] });
    expect(code).toBe(0);
  });
});
