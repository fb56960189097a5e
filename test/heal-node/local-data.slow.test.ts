// Healing loses no data that the same cluster keeps without Drover.
import { describe, expect, it } from "vitest";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { LOCAL_BUS } from "../../local/stack/stack.ts";
import { putNomadToken } from "../helpers/model-ports.ts";
import { extraDowntime, type Pool, stopDocker, twinPool } from "../helpers/twin-pool.ts";

const DB = { id: "db", dockerVolumes: ["/srv/db:/data"] };
const jobs = (onlyNodeId: string) => [{ ...DB, onlyNodeId }];
const rule = (more: object) => ({ disruption: { rules: [{ job: "db", ...more }] } });

async function breakHost(pool: Pool, seconds = 960): Promise<Pool> {
  await pool.cluster.breakAgent(pool.id, "nomad");
  await pool.clock.advance(seconds);
  return pool;
}

function reports({ aws, id }: Pool): unknown[] {
  return aws.mails.filter(({ text }) =>
    text.includes(`drover run replace-nodes ${id} --accept-data-loss db`),
  );
}

async function replaceNode({ aws, clock }: Pool, id: string, more = {}): Promise<void> {
  const Detail = JSON.stringify({ why: "a test", nodes: [id], ...more });
  aws.eventBridge.putEvents([
    { EventBusName: LOCAL_BUS, Source: "drover.runbook", DetailType: "Replace Nodes", Detail },
  ]);
  await clock.advance(420);
}

describe("the down host of a pinned database", () => {
  it.each([300, 900])("returns after a network cut of %i s", async (seconds) => {
    async function incident({ cluster: { machines }, clock, id, isUp }: Pool): Promise<void> {
      await machines.find(id).cut();
      clock.in(seconds, () => isUp() && machines.find(id).mend());
    }
    expect(await extraDowntime("db", { jobs, incident, minutes: 25 })).toBeLessThanOrEqual(15);
  });

  it("is restarted and reported once, and stays until a request gives the data up", async () => {
    const pool = await breakHost(await twinPool({ jobs }));
    expect([pool.aws.runCommand.list().length, reports(pool).length]).toEqual([1, 1]);
    pool.nomad.stopJob("db");
    await pool.clock.advance(600);
    expect([pool.isUp(), reports(pool).length]).toEqual([true, 1]);
    await replaceNode(pool, pool.id, { acceptDataLoss: ["db"] });
    expect(pool.isUp()).toBe(false);
  });

  it("stays if its owner stops the job before the report", async () => {
    const pool = await breakHost(await twinPool({ jobs }), 180);
    pool.nomad.stopJob("db");
    await pool.clock.advance(900);
    expect([pool.isUp(), reports(pool).length]).toEqual([true, 1]);
  });

  it("stays after a request that accepts no loss", async () => {
    const pool = await breakHost(await twinPool({ jobs }));
    await replaceNode(pool, pool.id);
    expect(pool.isUp()).toBe(true);
    expect(pool.history()).not.toContain("finished, to-be-replaced");
  });

  it.each([false, true])(
    "counts for neither budget nor breaker; Nomad has forgotten it: %s",
    async (isPurged) => {
      const policies = { events: { patienceSeconds: 1_800 } };
      const pool = await breakHost(await twinPool({ jobs, policies }));
      if (isPurged) pool.nomad.purge(pool.nomad.node(pool.nodeId));
      const [old, broken] = pool.others;
      await replaceNode(pool, old);
      expect(pool.isUp(old)).toBe(false);
      await pool.cluster.breakAgent(broken, "nomad");
      await pool.clock.advance(960);
      expect(pool.isUp(broken)).toBe(false);
      // Healing's next operation has begun by then.
      await pool.clock.advance(4_200);
      expect(pool.isUp()).toBe(true);
    },
  );

  it("is kept although the token can no longer read its namespace", async () => {
    const pool = await twinPool({
      jobs: (onlyNodeId) => [{ ...DB, onlyNodeId, namespace: "prod" }],
    });
    const namespaces = { ...DROVER_NOMAD_TOKEN.namespaces, prod: ["list-jobs"] };
    putNomadToken(pool.cluster, { ...DROVER_NOMAD_TOKEN, namespaces });
    expect((await breakHost(pool)).history()).toContain("it may return with the data of prod/db");
  });

  it("stays evidence of an outage that has hit other nodes too", async () => {
    const pool = await twinPool({ jobs });
    await pool.cluster.breakAgent(pool.others[0], "nomad");
    await breakHost(pool, 1_500);
    expect([pool.isUp(), pool.isUp(pool.others[0]), reports(pool)]).toEqual([true, true, []]);
  });

  it.each([
    ["system", false],
    ["instance", false],
    ["attachedEbs", true],
  ] as const)("with a failed %s check is kept: %s", async (check, isKept) => {
    const pool = await twinPool({ jobs, policies: { heal: { toleranceSeconds: 60 } } });
    pool.aws.ec2.impair(pool.id, check);
    await breakHost(pool, 420);
    expect([pool.isUp(), reports(pool).length > 0]).toEqual([isKept, isKept]);
  });
});

describe("a down node", () => {
  const shard = { ...DB, count: 2, meta: { drover_leave_data: "false" } };
  const disk = (more: object) => (onlyNodeId: string) => [
    { id: "db", onlyNodeId, disk: { sticky: true, ...more } },
  ];
  const withVolume =
    (on: (pool: Pool) => string[], count = 1) =>
    (pool: Pool) => {
      for (const id of on(pool)) pool.nomad.node(pool.cluster.nodeId(id)).hostVolumes = ["data"];
      pool.nomad.registerJob({
        id: "db",
        hostVolume: "data",
        count,
        distinctHosts: true,
        memoryMb: 100,
      });
    };

  it.each([
    ["the only host volume", true, { jobs: () => [] }, withVolume(({ id }) => [id])],
    ["a shard that runs elsewhere", true, { jobs: () => [shard] }],
    [
      "a service with another replica",
      true,
      { jobs: () => [] },
      withVolume(({ id, others }) => [id, others[0]], 2),
    ],
    ["a service that has moved", true, { jobs: () => [DB] }],
    ["a service that only lacks capacity", true, { jobs: () => [DB], isFull: true }],
    [
      "a volume that a full node has too",
      true,
      { jobs: () => [{ id: "wiki" }], isFull: true },
      ({ nomad, cluster, id, others }) => {
        for (const each of [id, ...others]) nomad.node(cluster.nodeId(each)).hostVolumes = ["data"];
        nomad.registerJob({ id: "db", hostVolume: "data", memoryMb: 1_000 });
      },
    ],
    [
      "a constraint that Drover can't evaluate",
      true,
      {
        jobs: () => [
          {
            ...DB,
            constraints: [{ attribute: "node.datacenter", operator: "regexp", value: "." }],
          },
        ],
        isFull: true,
      },
    ],
    [
      "logs that a rule gives up",
      false,
      {
        jobs: () => [{ id: "db", dockerVolumes: ["/var/log/db:/log"] }],
        policies: rule({ leavePaths: ["/var/log/*"] }),
      },
    ],
    ["a sticky disk", false, { jobs: disk({}) }],
    ["a migrating disk", false, { jobs: disk({ migrate: true }) }],
    ["data that the policy gives up", false, { jobs, policies: rule({ leaveData: true }) }],
    [
      "an earlier allocation's shard",
      true,
      { jobs: () => [shard] },
      ({ nomad }) => nomad.stopJob("db"),
    ],
  ])("with %s is kept: %s", async (_, isKept, options, prepare = undefined) => {
    const pool = await twinPool(options);
    prepare?.(pool);
    await pool.clock.advance(120);
    await breakHost(pool, 1_080);
    expect(pool.isUp()).toBe(isKept);
  });
});

describe("the restart after Docker has died", () => {
  async function copying(copySeconds: number): Promise<Pool> {
    const pool = await twinPool({
      jobs: () => [{ id: "queue", disk: { sticky: true, migrate: true, copySeconds } }],
    });
    stopDocker(pool.cluster, pool.id);
    await pool.clock.advance(240);
    return pool;
  }
  const restarts = ({ aws }: Pool): string[] =>
    aws.runCommand.list().map(({ parameters }) => String(parameters.Units));

  it("waits until a migrating disk has arrived, and includes Nomad", async () => {
    const pool = await copying(120);
    expect(restarts(pool)).toEqual([expect.stringMatching(/docker.nomad/)]);
    expect(pool.nomad.disksLeftBehind()).toEqual([]);
  });

  it("waits for at most five minutes", async () => {
    const pool = await copying(3_600);
    expect(restarts(pool)).toEqual([]);
    await pool.clock.advance(180);
    expect(restarts(pool)).toHaveLength(1);
  });

  it("does not wait for an agent that is dead too", async () => {
    const pool = await copying(3_600);
    await breakHost(pool, 15);
    expect(restarts(pool)).toHaveLength(1);
  });
});
