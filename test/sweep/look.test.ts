import { EC2Client } from "@aws-sdk/client-ec2";
import { expect, it } from "vitest";
import { IndexedCache } from "../../core/clients/cache.ts";
import { InstanceId, NomadNodeId, TickId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { PortError, type Within } from "../../core/engine/ports/index.ts";
import { within } from "../../lambdas/runtime/handler.ts";
import { createSweepInstancesClient } from "../../lambdas/sweep/clients/aws.ts";
import { selectNewHints } from "../../lambdas/sweep/hints.ts";
import { placeNodes } from "../../lambdas/sweep/place-nodes.ts";
import type {
  SurveyedNode,
  SweepInstancesClient,
  SweepNomadClient,
  SweepRecordsClient,
} from "../../lambdas/sweep/ports.ts";
import type { Finding } from "../../lambdas/sweep/survey.ts";
import { resendTicks } from "../../lambdas/sweep/sweep.ts";
import {
  createTryCall,
  KnownHosts,
  RecentHints,
  type TryCall,
} from "../../lambdas/sweep/sweeper.ts";
import { inProcessClients } from "../../local/aws/clients.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { plusSeconds, VirtualClock } from "../../local/clock.ts";
import { testConfig } from "../helpers/samples.ts";

/** Sixteen seconds to look, as a sweep has them. */
function sixteenSeconds() {
  const clock = new VirtualClock();
  const given: number[] = [];
  const counted: string[] = [];
  const warned: string[] = [];
  const watched: Within = (work, seconds) => {
    given.push(seconds);
    return work;
  };
  const ports = {
    clock,
    within: watched,
    metrics: { count: (name: string) => void counted.push(name), seconds: () => undefined },
    log: {
      info: () => undefined,
      warn: (text: string, details = {}) => void warned.push(`${text} ${JSON.stringify(details)}`),
    },
  };
  return {
    clock,
    given,
    counted,
    warned,
    look: createTryCall(ports, plusSeconds(clock.now(), 16)),
  };
}

it("a source has ten seconds, and no more than is left for all of them", async () => {
  const { clock, given, counted, warned, look } = sixteenSeconds();
  expect(await look("the first", async () => 1)).toBe(1);
  await clock.advance(12);
  expect(await look("the second", async () => 2)).toBe(2);
  await clock.advance(4);
  let wasRead = false;
  expect(await look("the third", async () => (wasRead = true))).toBeUndefined();

  expect(given).toEqual([10, 4]);
  expect(wasRead).toBe(false);
  expect(counted).toEqual([METRICS.sweepBlind]);
  expect(warned.join()).toContain("a request for the third failed");
  expect(warned.join()).toContain("the sweep ran out of time");
});

it("what takes too long is not waited for", async () => {
  const { promise } = Promise.withResolvers<never>();
  const error = await within(promise, 0.01).catch((reason: unknown) => reason);
  expect(error).toBeInstanceOf(PortError);
  expect(error).toMatchObject({ kind: "unavailable", message: "timed out after 0.01 s" });
  expect(await within(Promise.resolve("here"), 60)).toBe("here");
});

it("a Nomad that answers slowly does not use up the time of the others", async () => {
  const { clock, look } = sixteenSeconds();
  const begun = clock.now().getTime();
  const nodes = Array.from({ length: 60 }, (_, n): SurveyedNode => {
    const id = NomadNodeId.parse(`00000000-0000-4000-8000-${`${n}`.padStart(12, "0")}`);
    const rest = { eligible: true, address: "10.0.0.1", nodePool: "default", lastDrain: null };
    return { id, name: `host-${n}`, status: "down", drivers: {}, ...rest };
  });
  let read = 0;
  const place: SweepNomadClient["place"] = async () => {
    // Five are read at the same time, and together take three seconds.
    if (read++ % 5 === 0) await clock.advance(3);
    return {
      instanceId: InstanceId.parse("i-0a0a0a0a"),
      zone: null,
      isOnlyDrained: false,
      isAsRegistered: false,
    };
  };
  const placing = {
    config: testConfig(),
    byHost: new Map(),
    details: new IndexedCache(() => 0),
    isKnown: () => false,
    now: clock.now(),
  };
  const { nodes: placed } = await placeNodes(nodes, placing, { nomad: { place }, clock }, look);

  expect((clock.now().getTime() - begun) / 1_000).toBeLessThan(10);
  expect(placed.get(InstanceId.parse("i-0a0a0a0a"))).toHaveLength(10);
});

const look: TryCall = async (_, read) => read();
const ids = Array.from({ length: 4_500 }, (_, n) =>
  InstanceId.parse(`i-${n.toString(16).padStart(17, "0")}`),
);

/** An EC2 that knows every instance, and what it was asked. */
function everybody() {
  const asked: number[] = [];
  const byId: SweepInstancesClient["byId"] = async (some) => {
    asked.push(some.length);
    return some.map((id) => ({
      id,
      state: "running",
      group: null,
      privateDnsName: `${id}.internal`,
      privateIpAddress: null,
      zone: "eu-central-1a",
      lifeCycle: "on-demand",
    }));
  };
  const model = new AwsModel({ clock: new VirtualClock() });
  const instances = createSweepInstancesClient(inProcessClients(model)(EC2Client));
  return { asked, instances: { ...instances, byId } };
}

it("what instances are called is asked for once, some of them in each sweep", async () => {
  const clock = new VirtualClock();
  const { asked, instances } = everybody();
  const hosts = new KnownHosts();
  const known: number[] = [];
  for (let minute = 0; minute < 5; minute++) {
    known.push((await hosts.of(ids, { instances, clock }, look)).size);
    await clock.advance(60);
  }
  expect(known).toEqual([2_000, 4_000, 4_500, 4_500, 4_500]);
  expect(asked).toEqual([2_000, 2_000, 500]);
});

it("those that are members no more are forgotten", async () => {
  const clock = new VirtualClock();
  const { asked, instances } = everybody();
  const hosts = new KnownHosts();
  await hosts.of(ids.slice(0, 20), { instances, clock }, look);
  const left = await hosts.of(ids.slice(10, 30), { instances, clock }, look);
  expect([...left.keys()].sort()).toEqual(ids.slice(10, 30));
  expect(asked).toEqual([20, 10]);
});

const silent = { info: () => undefined, warn: () => undefined };

function found(number: number): Finding {
  return {
    instanceId: InstanceId.parse(`i-${number.toString(16).padStart(17, "0")}`),
    flow: "drain-client",
    reason: "terminate-hook",
    why: "it waits",
    dedupKey: "hook",
  };
}

/** What is news about findings of which the flows have read nothing yet. */
class Backlog {
  readonly clock = new VirtualClock();
  readonly asked: number[] = [];
  readonly #told = new RecentHints();
  readonly #records: SweepRecordsClient = {
    overdue: async () => [],
    records: async (ids) => {
      this.asked.push(ids.length);
      return new Map();
    },
  };

  /** Tells what is news. @returns how many. */
  async tell(findings: readonly Finding[]): Promise<number> {
    const { clock } = this;
    const ports = { records: this.#records, log: silent, clock };
    const news = await selectNewHints(findings, this.#told, ports, testConfig(), look);
    this.#told.add(
      "drain-client",
      news.map(({ hint }) => hint),
      clock.now(),
    );
    return news.length;
  }
}

it("a mass event is sent as a thousand hints per sweep, each once, while the flow can't keep up", async () => {
  const backlog = new Backlog();
  const findings = Array.from({ length: 2_300 }, (_, n) => found(n));
  const told: number[] = [];
  for (let minute = 0; minute < 4; minute++) {
    told.push(await backlog.tell(findings));
    await backlog.clock.advance(60);
  }
  // What is still in no record after three minutes is told again: a hint can have been refused.
  expect(told).toEqual([1_000, 1_000, 300, 1_000]);
  expect(Math.max(...backlog.asked)).toBeLessThanOrEqual(500);
});

it("a tick whose flow can't keep up is sent again ever more rarely", async () => {
  const clock = new VirtualClock();
  const tick = { nodeId: InstanceId.parse("i-0a0a0a0a"), tickId: TickId.parse("tick") };
  const at = plusSeconds(clock.now(), -50);
  const sentAfter: number[] = [];
  const ports = {
    clock,
    log: silent,
    metrics: { count: () => undefined, seconds: () => undefined },
    records: {
      overdue: async (before: Date) =>
        at < before ? [{ flow: "drain-client" as const, tick, at }] : [],
    },
    ticks: {
      resend: async () => void sentAfter.push((clock.now().getTime() - at.getTime()) / 60_000),
    },
  };
  for (let minute = 0; minute < 40; minute++) {
    await resendTicks(ports, look);
    await clock.advance(60);
  }
  expect(sentAfter.map(Math.floor)).toEqual([1, 2, 4, 8, 16, 32]);
});
