// A real Nomad that follows none of Drover's conventions: an older version, a private CA, no Consul, nodes that are
// named after their hosts, and two node pools. The functions run with the file from `drover init`.
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { inspect } from "node:util";
import { afterAll, beforeAll, expect, it } from "vitest";
import { withoutDomain } from "../../../core/cluster/identity.ts";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import type { Functions } from "../../../local/stack/functions.ts";
import { drover } from "../../cli/in-process.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { type CliWorld, startCliWorld } from "../../helpers/cli.ts";
import { deployFile } from "../../helpers/deploy-file.ts";
import { eventually } from "../../helpers/wait.ts";
import { program } from "../machinery/programs.ts";
import { createDroversToken } from "../world/pools.ts";
import { startPrivateNomad } from "../world/private-nomad.ts";
import { type RealNomadAgents, realNomadAgents } from "../world/real-nomad.ts";
import { backdateLeaders } from "../world/sweep.ts";

const [LEAVING, SICK, OTHER, WITH_DATA, SPARE] = [1, 2, 3, 4, 5].map(
  (n) => `i-00000000000e0e00${n}`,
);
const GROUPS = [
  { name: "web", nodePool: "default", instances: [LEAVING, SICK, OTHER] },
  { name: "storage", nodePool: "storage", instances: [WITH_DATA, SPARE] },
];

const folder = mkdtempSync(join(tmpdir(), "drover-existing-"));
const file = join(folder, "drover.yaml");
const failures: unknown[] = [];
let world: CliWorld;
let nomad: Awaited<ReturnType<typeof startPrivateNomad>>;
let agents: RealNomadAgents;
let functions: Functions;
let shell: CliWorld["environment"];

beforeAll(async () => {
  const startedAt = new Date();
  Object.assign(process.env, {
    AWS_REGION: "eu-central-1",
    AWS_ACCESS_KEY_ID: "local",
    AWS_SECRET_ACCESS_KEY: "local",
  });
  world = await startCliWorld({
    autoScaling: { proceedSeconds: 0 },
    ec2: { shuttingDownSeconds: 1 },
  });
  const { aws } = world.cluster;
  const clients = GROUPS.flatMap(({ name, nodePool, instances }) => {
    world.cluster.addGroup({ name, instances, withoutNode: instances, hooks: [], maxSize: 5 });
    return instances.map((instanceId) => ({
      instanceId,
      zone: aws.ec2.get(instanceId).zone,
      name: hostOf(instanceId),
      hasVault: false,
      client: {
        node_pool: nodePool,
        ...(instanceId === WITH_DATA && { host_volume: [{ data: [{ path: folder }] }] }),
      },
    }));
  });
  nomad = await startPrivateNomad(program("existing-nomad"), folder, clients);
  agents = realNomadAgents(aws, { ...nomad, nodes: clients }, (error) => failures.push(error));
  Object.assign(process.env, world.environment);
  shell = { ...world.environment, ...nomad.shell };

  const token = join(folder, "token.txt");
  writeFileSync(token, await createDroversToken(nomad));
  const advice = await run("init", "--group", "web", "storage", "--token-file", token, "--yes");
  expect(advice).toMatch(/set mode: act.*set heal.enabled: true for each group/s);
  expect(advice).not.toContain("Before you deploy");
  writeFileSync(
    file,
    readFileSync(file, "utf8")
      .replace(/^mode: observe/m, "mode: act")
      .replaceAll("enabled: false", "enabled: true"),
  );
  functions = deployFile(world, file, shell[ENVIRONMENT.table], 5);
  await backdateLeaders(startedAt, shell[ENVIRONMENT.table]);
});

afterAll(async () => {
  agents?.close();
  await functions?.stop();
  await world?.stop();
  await nomad?.stop();
  rmSync(folder, { recursive: true });
  expect(failures).toEqual([]);
});

it("every instance is watched", () => untilPrinted(/5 of 5 instances are watched/, "status"));

it("a scale-in is drained", async () => {
  await submit({ id: "logs", type: "system", stopTakesSeconds: 3 });
  await submit({
    id: "web",
    count: 3,
    stopTakesSeconds: 3,
    group: { Spreads: [{ Attribute: `\${node.unique.id}`, Weight: 100 }] },
  });
  const onLeaving = async () => {
    const all = await get("allocations");
    return all.filter(({ NodeName }) => NodeName === host).map(({ ClientStatus }) => ClientStatus);
  };
  const host = hostOf(LEAVING);
  await expect.poll(onLeaving).toEqual(["running", "running"]);
  await expect.poll(async () => (await get("job/web/deployment")).Status).toBe("successful");

  world.cluster.aws.autoScaling.terminateInstance(LEAVING, true);
  await untilPrinted(
    /completed hook drover-terminate.*purged Nomad node.*finished, drained/s,
    "history",
    LEAVING,
  );
  // The agent is killed when the instance shuts down, so it has reported these before.
  expect(await onLeaving()).toEqual(["complete", "complete"]);
  expect((await get("nodes")).map(({ Name }) => Name)).not.toContain(host);
  await expect.poll(() => running("web")).toBe(3);
});

it("a dead agent is restarted", async () => {
  await agents.kill(SICK);
  await untilPrinted(
    /ordered a restart of nomad through.*finished, (healed|recovered)/s,
    "history",
    SICK,
  );
  expect(world.cluster.aws.runCommand.list().map(({ instanceId }) => instanceId)).toEqual([SICK]);
  expect((await get("nodes")).find(({ Name }) => Name === hostOf(SICK))).toMatchObject({
    Status: "ready",
    SchedulingEligibility: "eligible",
  });
});

it("a node is kept for the data of a job that Nomad has forgotten", async () => {
  const Volumes = { data: { Type: "host", Source: "data" } };
  await submit({ id: "ledger", nodePool: "storage", group: { Volumes } });
  await expect
    .poll(async () => inspect(await world.inventory.read(), { depth: null }))
    .toContain("ledger");
  await operator(nomad, "DELETE", "/v1/job/ledger?purge=true");
  await eventually(async () => {
    await operator(nomad, "PUT", "/v1/system/gc");
    expect((await get("allocations")).map(({ JobID }) => JobID)).not.toContain("ledger");
  });

  await run("run", "replace-nodes", WITH_DATA, "--reason", "a new image");
  await untilPrinted(/waits: ledger .* would leave its data behind/, "history", WITH_DATA);
  expect(world.cluster.aws.autoScaling.findMember(WITH_DATA).lifecycleState).toBe("InService");
});

function hostOf(instanceId: string): string {
  return withoutDomain(world.cluster.aws.ec2.get(instanceId).privateDnsName);
}

async function run(...args: string[]): Promise<string> {
  const { stdout, stderr } = await drover([...args, "--config", file], shell);
  return stdout + stderr;
}

function untilPrinted(text: RegExp, ...args: string[]) {
  return expect.poll(() => run(...args), { interval: 2_000 }).toMatch(text);
}

const get = (path: string) => operator(nomad, "GET", `/v1/${path}`);
const submit = (job) => operator(nomad, "POST", "/v1/jobs", jobBody(job));

async function running(job: string): Promise<number> {
  const all = await get(`job/${job}/allocations`);
  return all.filter(({ ClientStatus }) => ClientStatus === "running").length;
}
