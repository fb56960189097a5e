import { afterAll, afterEach, beforeAll, describe, expect, test } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { createNodeTransport, type Transport } from "../../../core/clients/http/transport.ts";
import { createNomad, NOMAD } from "../../../core/clients/nomad/index.ts";
import { tailOf } from "../../../core/clients/nomad/logs.ts";
import { NodeStub, nodePages } from "../../../core/clients/nomad/nodes.ts";
import type { Allocation } from "../../../core/cluster/ports/cluster.ts";
import { InstanceId, NomadNodeId } from "../../../core/contracts/ids.ts";
import { createSweepNomadClient } from "../../../lambdas/sweep/clients/cluster.ts";
import { allocationsOf, type Cluster, operator } from "./clusters.ts";
import { clientOf, jobBody, jobsIn, runOn, stopJob, tidyUp } from "./jobs.ts";

const NOBODY = NomadNodeId.parse("00000000-0000-0000-0000-000000000000");

export function nodeContract(cluster: () => Cluster): void {
  describe("nodes", () => {
    test("are found by their EC2 instance id, several at once, each its own", async () => {
      const nomad = clientOf(cluster());
      const [a, b] = cluster().nodes;
      const found = await Promise.all([
        nomad.findNodes(InstanceId.parse(a.instanceId), []),
        nomad.findNodes(InstanceId.parse(b.instanceId), [
          "ip-10-0-0-9.eu-central-1.compute.internal",
        ]),
        nomad.findNodes(InstanceId.parse("i-00000000000abcfff"), []),
      ]);
      expect(found.map((nodes) => nodes.map(({ id }) => id))).toEqual([[a.id], [b.id], []]);
    });

    test("of another instance are not found by their name", async () => {
      const nomad = clientOf(cluster());
      const [a] = cluster().nodes;
      const name = (await nomad.node(a.id))?.name ?? "";
      expect(await nomad.findNodes(InstanceId.parse("i-00000000000abcfff"), [name])).toEqual([]);
    });

    test("report their free disk space", async () => {
      const nomad = clientOf(cluster());
      expect((await nomad.disk(cluster().nodes[0].id))?.freeMegabytes).toBeGreaterThan(0);
      expect(await nomad.disk(NOBODY)).toBeUndefined();
    });

    test("are found in the list by their name and address", async () => {
      const nomad = clientOf(cluster());
      const { id, name, hosts, createIndex } = await nomad.node(cluster().nodes[0].id);
      expect(await nomad.findEligible(name, hosts.at(-1))).toEqual({ id, createIndex });
      expect(await nomad.findEligible(name, "192.0.2.1")).toBeUndefined();
    });

    test("are found in the list by their ids", async () => {
      const { listedNode } = clientOf(cluster());
      const [first, second] = cluster().nodes;
      const ids = [second.id, "ffffffff-0000-4000-8000-000000000000", first.id];
      expect(await Promise.all(ids.map((id) => listedNode(id)))).toMatchObject([
        { id: second.id, status: "ready" },
        undefined,
        { id: first.id, status: "ready" },
      ]);
    });

    test("say who and how they are", async () => {
      const [a] = cluster().nodes;
      expect(await clientOf(cluster()).node(a.id)).toMatchObject({
        id: a.id,
        status: "ready",
        eligible: true,
        drain: null,
        instanceId: a.instanceId,
        nodePool: "default",
        version: expect.stringMatching(/^\d+\.\d+\.\d+/),
        drivers: { raw_exec: true },
      });
    });

    test("report whether their own agent drained them while nobody else had made them ineligible", async () => {
      const nomad = clientOf(cluster());
      const [, { id }] = cluster().nodes;
      const hasDrainedItself = async () => (await nomad.node(id))?.hasDrainedItself;
      // What an agent with `drain_on_shutdown` sends.
      const drain = {
        deadlineNanoseconds: -1,
        ignoreSystemJobs: false,
        meta: { message: "shutting down" },
      };
      const since = async () => (await nomad.node(id))?.eligibilitySince.getTime();
      expect(await hasDrainedItself()).toBe(false);
      await nomad.drain(id, drain);
      expect(await hasDrainedItself()).toBe(true);
      await cluster().until(async () => (await nomad.node(id))?.drain === null, 15);
      await nomad.setEligibility(id, true);
      await nomad.setEligibility(id, false);
      const cordonedAt = await since();
      expect(cordonedAt).toBeGreaterThan(0);
      await nomad.drain(id, drain);
      expect(await hasDrainedItself()).toBe(false);
      expect(await since()).toBe(cordonedAt);
      await tidyUp(cluster(), []);
    });

    test("have no event for the end of a completed drain, and forget who drained them at a shutdown", async () => {
      const nomad = clientOf(cluster());
      const [, { id }] = cluster().nodes;
      const drain = async (meta) => {
        await nomad.drain(id, { deadlineNanoseconds: -1, ignoreSystemJobs: false, meta });
        await cluster().until(async () => (await nomad.node(id))?.drain === null, 15);
      };
      await drain({ by: "an operator" });
      await nomad.endDrain(id);
      expect(await nomad.node(id)).toMatchObject({ eligible: true, lastChange: "drain" });
      await drain({ message: "shutting down" });
      const { lastDrain, lastChange, isShutdownDrain } = await nomad.node(id);
      expect([lastDrain.meta.by, lastChange, isShutdownDrain]).toEqual([undefined, "drain", true]);
      await tidyUp(cluster(), []);
    });

    test("that Nomad does not know are undefined to every call, and have no allocations", async () => {
      const nomad = clientOf(cluster());
      const request = { deadlineNanoseconds: 6e10, ignoreSystemJobs: false, meta: {} };
      expect(await nomad.node(NOBODY)).toBeUndefined();
      expect(await nomad.setEligibility(NOBODY, false)).toBeUndefined();
      expect(await nomad.drain(NOBODY, request)).toBeUndefined();
      expect(await nomad.purge(NOBODY)).toBeUndefined();
      expect(await nomad.allocations(NOBODY)).toEqual([]);
    });

    test("become ineligible, twice as well as once, and eligible again", async () => {
      const nomad = clientOf(cluster());
      const [a] = cluster().nodes;
      expect(await nomad.setEligibility(a.id, false)).toBe("done");
      expect(await nomad.setEligibility(a.id, false)).toBe("done");
      expect(await nomad.node(a.id)).toMatchObject({ eligible: false });
      await nomad.setEligibility(a.id, true);
      expect(await nomad.node(a.id)).toMatchObject({ eligible: true });
    });
  });
}

const NOBODYS_INSTANCE = InstanceId.parse("i-00000000000abcfff");
const SURVEY_JOB = "contract-survey";
const ILL = "contract-ill";
const FORCED = { deadlineNanoseconds: -1, ignoreSystemJobs: false, meta: { drover: "s" } };

function options({ address, managementToken }: Cluster) {
  return { address, token: async () => managementToken, retry: { retries: 0 } };
}

/** What is read of many nodes at once. */
export function surveyContract(cluster: () => Cluster): void {
  describe("lists", () => {
    const closers: (() => void)[] = [];
    afterEach(async () => {
      for (const close of closers.splice(0)) close();
      await tidyUp(cluster(), []);
    });

    const ids = () =>
      cluster()
        .nodes.map(({ id }) => id)
        .sort();

    async function pooled(zone?: string) {
      const all = await clientOf(cluster()).pool("default", zone);
      const [first] = cluster().nodes;
      return { ids: all.map(({ id }) => id), first: all.find(({ id }) => id === first.id) };
    }

    test("of a pool have its nodes and no others; of a zone too", async () => {
      const [a, b] = cluster().nodes;
      expect((await pooled()).ids).toEqual(ids());
      expect((await pooled(a.zone)).ids).toEqual([a.id]);
      expect((await pooled(b.zone)).ids).toEqual([b.id]);
      expect((await pooled("eu-central-1z")).ids).toEqual([]);
      expect(await clientOf(cluster()).pool("contract-nobody's")).toEqual([]);
      expect(await clientOf(cluster()).anonymous("default")).toEqual([]);
      // A node without such a key passes.
      const filter = encodeURIComponent('Meta["instance_id"] not matches "."');
      expect(await operator(cluster(), "GET", `/v1/nodes?filter=${filter}`)).toHaveLength(2);
    });

    test("call a node drained when its drain is complete, until the node is eligible again", async () => {
      const nomad = clientOf(cluster());
      const [{ id }] = cluster().nodes;
      expect((await pooled()).first).toMatchObject({ eligible: true, drained: false });
      await nomad.setEligibility(id, false);
      expect((await pooled()).first).toMatchObject({ eligible: false, drained: false });
      await nomad.drain(id, FORCED);
      await cluster().until(async () => (await pooled()).first?.draining === false, 15);
      expect((await pooled()).first).toMatchObject({ eligible: false, drained: true });
      await nomad.setEligibility(id, true);
      expect((await pooled()).first).toMatchObject({ eligible: true, drained: false });
    });

    test("come in pages, sorted by id, each node once", async () => {
      const { http, close } = openApi(NOMAD, options(cluster()), {});
      closers.push(close);
      const pages: string[][] = [];
      for await (const page of nodePages(http, NodeStub, { perPage: 1 })) {
        pages.push(page.map(({ id }) => id));
      }
      expect(pages).toEqual(ids().map((id) => [id]));
    });

    test("check whether a token may drain nodes, without changing any node", async () => {
      const check = async (kind: "drover" | "looking") => {
        const token = await cluster().createToken(kind);
        const survey = createSweepNomadClient({ ...options(cluster()), token: async () => token });
        closers.push(survey.close);
        return survey.checkWriteAccess();
      };
      await expect(check("drover")).resolves.toBeUndefined();
      await expect(check("looking")).rejects.toMatchObject({ kind: "denied" });
    });

    test("are listed for the sweep with their placement and last drain, and can be looked up by instance", async () => {
      const survey = createSweepNomadClient(options(cluster()));
      closers.push(survey.close);
      const [a] = cluster().nodes;
      await clientOf(cluster()).drain(a.id, FORCED);
      await cluster().until(async () => (await pooled()).first?.draining === false, 15);
      const nodes = await survey.nodes();
      expect(nodes.map(({ id }) => id)).toEqual(ids());
      expect(nodes.find(({ id }) => id === a.id)).toMatchObject({
        status: "ready",
        nodePool: "default",
        address: expect.stringMatching(/^[\d.]+$/),
        lastDrain: { status: "complete", meta: { drover: "s" } },
      });
      const place = {
        instanceId: a.instanceId,
        zone: a.zone,
        hosts: expect.arrayContaining(["127.0.0.1"]),
      };
      expect(await survey.place(a.id)).toEqual({
        ...place,
        isOnlyDrained: true,
        isAsRegistered: false,
      });
      await clientOf(cluster()).setEligibility(a.id, true);
      await clientOf(cluster()).setEligibility(a.id, false);
      expect(await survey.place(a.id)).toEqual({
        ...place,
        isOnlyDrained: false,
        isAsRegistered: false,
      });
      expect(await survey.hasNodeOn(InstanceId.parse(a.instanceId), [])).toBe(true);
      expect(await survey.hasNodeOn(NOBODYS_INSTANCE, [])).toBe(false);
    });
  });

  test("a node's time moves with its eligibility and its drain, not with its status alone", async () => {
    const nomad = clientOf(cluster());
    const [{ id }] = cluster().nodes;
    const since = async () => (await nomad.node(id))?.statusSince.getTime() ?? Number.NaN;
    const pause = async () => {
      let looks = 0;
      await cluster().until(async () => looks++ > 8, 5);
    };
    const first = await since();
    await pause();
    await nomad.setEligibility(id, false);
    const second = await since();
    expect(second).toBeGreaterThan(first);
    await pause();
    await nomad.drain(id, FORCED);
    expect(await since()).toBeGreaterThan(second);
    await tidyUp(cluster(), []);
  });

  describe("a service", () => {
    afterEach(() => tidyUp(cluster(), [SURVEY_JOB, ILL]));
    const named = { jobId: SURVEY_JOB, namespace: "default" };

    test("lists its running allocations until Nomad marks them to stop", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("drover"));
      const [node] = cluster().nodes;
      expect(await nomad.copies(named)).toEqual([]);
      await runOn(cluster(), node, [{ id: SURVEY_JOB, count: 2, stopTakesSeconds: 3 }]);
      const one = { nodeId: node.id, group: "g", isCanary: false };
      await cluster().until(async () => (await nomad.copies(named)).length === 2, 20);
      expect(await nomad.copies(named)).toMatchObject([one, one]);
      await stopJob(cluster(), SURVEY_JOB);
      await cluster().until(async () => (await nomad.copies(named)).length === 0, 2.5);
    });

    test.each(["..", 'a//"b\\\\'])("is found whatever its name is: %s", async (id) => {
      const nomad = clientOf(cluster());
      const [node] = cluster().nodes;
      await runOn(cluster(), node, [{ id }]);
      expect(await nomad.copies({ ...named, jobId: id })).toHaveLength(1);
      // Nomad redirects a request to delete it.
      await operator(cluster(), "POST", "/v1/jobs", jobBody({ id, count: 0 }));
      const isGone = async () => (await nomad.copies({ ...named, jobId: id })).length === 0;
      await cluster().until(isGone, 10);
    });

    test("is unhealthy when its deployment says so, and not a moment before", async () => {
      const nomad = clientOf(cluster());
      const [node] = cluster().nodes;
      await runOn(cluster(), node, [{ id: ILL, neverHealthy: true }]);
      const health = async () =>
        (await nomad.copies({ ...named, jobId: ILL })).map((each) => each.deploymentHealth);
      expect(await health()).toEqual([undefined]);
      await cluster().until(async () => (await health())[0] === false, 15);
    });

    test("is not shown to a token without read-job in its namespace: denied, not empty", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("nowhere"));
      await expect(nomad.copies(named)).rejects.toMatchObject({ kind: "denied" });
    });
  });

  describe("the servers", () => {
    test("are well, with one that leads, to a token as the docs say", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("drover"));
      const servers = await nomad.servers();
      expect(servers.filter(({ leader }) => leader)).toHaveLength(1);
      for (const server of servers) {
        expect(server).toMatchObject({
          name: expect.stringContaining("."),
          address: expect.stringMatching(/^[\d.]+:\d+$/),
          healthy: true,
          voter: true,
          version: expect.stringMatching(/^\d+\.\d+\.\d+/),
        });
        expect(server.term).toBeGreaterThan(1);
      }
    });

    test("are not shown to a token without operator:read", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("everywhere"));
      await expect(nomad.servers()).rejects.toMatchObject({
        kind: "denied",
        message: expect.stringContaining('operator { policy = "read" }'),
      });
    });
  });
}

const ACCESS_JOB = "contract-access";

export function accessContract(cluster: () => Cluster): void {
  describe("tokens", () => {
    // After its deployment nothing changes the allocation any more, so two reads can be compared.
    beforeAll(() => jobsIn(cluster).jobOf({ id: ACCESS_JOB }).runOnFirst());
    afterAll(() => tidyUp(cluster(), [ACCESS_JOB]));

    test.each([
      ["none", ""],
      ["an unknown one", "11111111-1111-1111-1111-111111111111"],
    ])("%s: every call is denied", async (_, token) => {
      const nomad = clientOf(cluster(), token);
      const [a] = cluster().nodes;
      const denied = { name: "PortError", system: "nomad", kind: "denied" };
      await expect(nomad.node(a.id)).rejects.toMatchObject(denied);
      await expect(nomad.setEligibility(a.id, false)).rejects.toMatchObject(denied);
      await expect(nomad.allocations(a.id)).rejects.toMatchObject(denied);
      expect(await nomad.hiddenNamespaces()).toBe("some namespace");
    });

    test("with read-job on * sees all namespaces", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("everywhere"));
      expect(await nomad.hiddenNamespaces()).toBeUndefined();
      expect(await allocationsOf(nomad, cluster().nodes[0], ACCESS_JOB)).toHaveLength(1);
    });

    test("without read-logs are denied a log, which a server says with 500", async () => {
      const secret = await cluster().createToken("everywhere");
      const { address, nodes } = cluster();
      const [{ id }] = await allocationsOf(clientOf(cluster()), nodes[0], ACCESS_JOB);
      const { http, close } = openApi(NOMAD, { address, token: async () => secret }, {});
      const log = { namespace: "default", allocation: id, task: "t", stream: "stdout" } as const;
      await expect(tailOf(http, log, 100).finally(close)).rejects.toMatchObject({
        kind: "denied",
        message: expect.stringContaining("answered 500"),
      });
    });

    test("of management sees all namespaces", async () => {
      expect(await clientOf(cluster()).hiddenNamespaces()).toBeUndefined();
    });

    test("with read-job in one namespace does not see all", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("default-only"));
      expect(await nomad.hiddenNamespaces()).toBe("some namespace");
    });

    test("with read-job get the same allocations from the list without jobs", async () => {
      const secret = await cluster().createToken("everywhere");
      const nomad = clientOf(cluster(), secret);
      const { address } = cluster();
      const transport = createNodeTransport({ address, requestTimeoutSeconds: 5, maxSockets: 1 });
      const send: Transport["send"] = (request) =>
        transport.send(request.maxResponseBytes ? { ...request, maxResponseBytes: 10 } : request);
      const token = async () => secret;
      const short = createNomad({ address, token, transport: { ...transport, send } });
      const [{ id }] = cluster().nodes;
      const seen = (all: readonly Allocation[]) =>
        all
          .map((each) => ({ ...each, stopSeconds: each.stopSeconds() }))
          .sort((a, b) => (a.id < b.id ? -1 : 1));
      // The model has no blocking queries, so it leaves the index out of a node's list.
      const whole = seen(await nomad.allocations(id)).map((each) => ({
        ...each,
        modifyIndex: each.modifyIndex ?? expect.any(Number),
      }));
      expect(seen(await short.allocations(id))).toEqual(whole);
      short.close();
    });

    test("with read-job on * and a rule that denies one namespace does not see that one", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("not-default"));
      expect(await nomad.hiddenNamespaces()).toBe("namespace default");
      expect(await allocationsOf(nomad, cluster().nodes[0], ACCESS_JOB)).toEqual([]);
    });

    test("without read-job gets allocation lists that are empty without a word", async () => {
      const nomad = clientOf(cluster(), await cluster().createToken("nowhere"));
      expect(await nomad.hiddenNamespaces()).toBe("some namespace");
      expect(await allocationsOf(nomad, cluster().nodes[0], ACCESS_JOB)).toEqual([]);
    });
  });
}
