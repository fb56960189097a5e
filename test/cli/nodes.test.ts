import { afterAll, beforeAll, describe, expect, it } from "vitest";
import { instanceIdOf } from "../../views/node-names.ts";
import { type CliWorld, record, startCliWorld } from "../helpers/cli.ts";
import { drover, rowsOf } from "./in-process.ts";
import { pretendTerminal } from "./terminal.ts";

const GROUP = "nomad-clients";
const [SOUND, SILENT, HOSTED, GONE] = [
  "i-00000000000abc000",
  "i-00000000000abc001",
  "i-00000000000abc002",
  "i-00000000000abc009",
];

let world: CliWorld;

beforeAll(async () => {
  world = await startCliWorld();
  const { aws, nomad } = world.cluster;
  world.cluster.addGroup({
    name: GROUP,
    instances: [SOUND, SILENT, HOSTED],
    withoutNode: [SILENT],
    // One that says in its fingerprint alone which instance it is.
    client: ({ id }) => ({ instanceId: id, ...(id === HOSTED && { name: "ip-10-0-0-2" }) }),
  });
  nomad.addNode({ instanceId: GONE, nodePool: "batch" });
  aws.autoScaling.createGroup({ name: "databases", instances: [{ id: "i-00000000000db0000" }] });
  const unproven = { nodeId: HOSTED, flow: "join-client" };
  await world.remember(record("let-in-unproven", unproven));
});
afterAll(() => world.stop());

const nodes = (args: readonly string[] = [], environment = {}) =>
  drover(["nodes", ...args], { ...world.environment, ...environment });

/** The line of a node in the table, with single blanks. */
function line(stdout: string, node: string): string {
  return rowsOf(stdout).find((row) => row.includes(node)) ?? "";
}

describe("what each source says of every node", () => {
  it("stands side by side, the disagreements in words", async () => {
    pretendTerminal(120);
    const { code, stdout, stderr } = await nodes();
    expect(stderr).toMatch(/^Deployment .*\n$/);
    expect(line(stdout, SOUND)).toBe(
      `│ ${SOUND} │ ${GROUP} │ InService │ ready, eligible, default │ not asked │ - │`,
    );
    expect(line(stdout, SILENT)).toContain(
      "│ InService │ - │ not asked │ - │ disagreement: ! in service, but",
    );
    expect(line(stdout, HOSTED)).toContain(
      "│ join-client: let-in-unproven │ disagreement: ! failed to join",
    );
    expect(line(stdout, GONE)).toContain("│ - │ - │ ready, eligible, batch │");
    expect(stdout).toContain("4 nodes, 3 with disagreements\n");
    expect(stdout).toContain("Consul: not asked, because CONSUL_HTTP_ADDR is not set\n");
    expect(stdout).toContain(
      "groups not shown, since only Auto Scaling knows them: databases (use --group)\n",
    );
    expect(code).toBe(0);
  });

  it("in JSON, for one group", async () => {
    const { code, stdout } = await nodes(["--group", GROUP, "--json"]);
    const answer = JSON.parse(stdout);
    expect(answer.sources).toEqual({
      autoScaling: "said",
      nomad: "said",
      consul: "not-asked",
      records: "said",
    });
    expect(answer.nodes).toMatchObject([
      { node: SOUND, autoScaling: { lifecycleState: "InService" }, disagreements: [] },
      { node: SILENT, nomad: [], disagreements: [{ kind: "in-service-without-nomad-node" }] },
      { node: HOSTED, drover: { outcome: "let-in-unproven" }, nomad: [{ name: "ip-10-0-0-2" }] },
    ]);
    expect(code).toBe(0);
  });

  it("or the disagreements alone", async () => {
    const { code, stdout } = await nodes(["--disagreements"]);
    expect(stdout).not.toContain(SOUND);
    expect(stdout).toContain("4 nodes, 3 with disagreements\n");
    expect(line(stdout, GONE)).toContain("! Nomad says ready");
    expect(code).toBe(0);
  });

  it("without a table and without Nomad is what Auto Scaling says", async () => {
    const { code, stdout } = await nodes([], { DROVER_TABLE: undefined, NOMAD_ADDR: undefined });
    expect(stdout).toContain("Nomad: not asked, because NOMAD_ADDR is not set\n");
    expect(stdout).toContain("Drover's records: not asked, because DROVER_TABLE is not set\n");
    expect(stdout).toContain("4 nodes, 0 with disagreements\n");
    expect(code).toBe(0);
  });
});

describe("a source that fails is named, and the others are shown", () => {
  it.each([
    [
      "Nomad without a token",
      { NOMAD_TOKEN: undefined },
      "drover: Nomad: GET /v1/nodes: Nomad answered 403 (Permission denied). Set NOMAD_TOKEN to a " +
        'token with node { policy = "read" }',
    ],
    [
      "Nomad with a token it does not know",
      { NOMAD_TOKEN: "no-such-token" },
      "drover: Nomad: GET /v1/nodes: Nomad answered 403 ",
    ],
    [
      "Nomad elsewhere",
      { NOMAD_ADDR: "http://127.0.0.1:1" },
      "drover: Nomad: GET /v1/nodes: no answer from http://127.0.0.1:1: connect ECONNREFUSED " +
        "127.0.0.1:1. Check NOMAD_ADDR",
    ],
    [
      "Nomad's address without a scheme",
      { NOMAD_ADDR: "nomad:4646" },
      "drover: Nomad: NOMAD_ADDR must be an http or https URL",
    ],
    [
      "Nomad's CA missing",
      { NOMAD_CACERT: "missing.pem" },
      "drover: Nomad: NOMAD_CACERT: can't read missing.pem: check the path (ENOENT",
    ],
    [
      "Consul away",
      { CONSUL_HTTP_ADDR: "127.0.0.1:1" },
      "drover: Consul: GET /v1/catalog/nodes: no answer from http://127.0.0.1:1: connect ECONNREFUSED",
    ],
    ["another table", { DROVER_TABLE: "nope" }, "there is no such DynamoDB table or event bus"],
  ])("%s", async (_, environment, message) => {
    const { code, stdout, stderr } = await nodes([], environment);
    expect(stderr).toContain(message);
    expect(stderr.trim().split("\n")).toHaveLength(1);
    expect(stderr).not.toContain("no-such-token");
    expect(stdout).toContain(SOUND);
    expect(stdout).toContain("no answer");
    expect(code).toBe(1);
  });

  it("Auto Scaling that refuses: what Nomad has is not called left over", async () => {
    world.cluster.aws.faults.deny("autoscaling:DescribeAutoScalingInstances");
    const { code, stdout, stderr } = await nodes();
    world.cluster.aws.faults.heal();
    expect(stderr).toMatch(
      /^drover: Auto Scaling: the AWS credentials do not allow this \(.*\)\n$/,
    );
    expect(line(stdout, GONE)).toContain("│ no answer │ ready, eligible, batch │");
    expect(stdout).toContain("3 nodes, 1 with disagreements\n");
    expect(code).toBe(1);
  });
});

it("a large cluster is read page by page", async () => {
  const large = await startCliWorld();
  for (let i = 0; i < 110; i++) large.cluster.addGroup({ name: `clients-${i}`, instances: 5 });
  const { code, stdout } = await drover(["nodes", "--json"], large.environment);
  await large.stop();
  const listed = JSON.parse(stdout).nodes;
  expect(listed).toHaveLength(550);
  expect(listed.filter((node: { nomad: object[] }) => node.nomad.length === 1)).toHaveLength(550);
  expect(listed.flatMap((node: { disagreements: object[] }) => node.disagreements)).toEqual([]);
  expect(code).toBe(0);
});

it("an instance in a warm pool is there: its Nomad node is no left-over", async () => {
  const warm = await startCliWorld();
  const [id = ""] = warm.cluster.addGroup({ name: "warm", instances: 1 });
  const member = warm.cluster.aws.autoScaling.findMember(id);
  if (member) member.lifecycleState = "Warmed:Running";
  const { stdout } = await drover(["nodes"], warm.environment);
  await warm.stop();
  expect(line(stdout, id)).toContain(`│ ${id} │ warm │ Warmed:Running │ ready, eligible,`);
  expect(stdout).toContain("1 node, 0 with disagreements\n");
});

it("a Nomad node's name stands for its instance, unless another node has it too", async () => {
  const find = () => instanceIdOf("ip-10-0-0-2", world.environment, () => Promise.reject());
  expect(await find()).toBe(HOSTED);
  world.cluster.nomad.addNode({ instanceId: "i-0aaaaaaaaaaaaaaa1", name: "ip-10-0-0-2" });
  await expect(find()).rejects.toThrow("matches several nodes");
});

it("a node without EC2's fingerprint stands beside the instance on whose host it runs", async () => {
  const [id] = world.cluster.addGroup({
    name: "plain",
    instances: 1,
    client: ({ privateIpAddress: address }) => ({ name: "worker", address }),
  });
  const { stdout } = await nodes(["--group", "plain"]);
  expect(line(stdout, id)).toContain("│ InService │ ready, eligible, default │");
});
