import * as fc from "fast-check";
import { FLOW_NAMES } from "../../core/contracts/names.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { plusSeconds } from "../../local/clock.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { type Happening, toAny } from "./operations.ts";
import type { Between, World } from "./world.ts";

/** Shorter than a hook's heartbeat timeout, even if two follow each other: no fault takes a hook from Drover. */
const duration = fc.integer({ min: 5, max: 80 });

/** A fault that ends by itself. `begin` returns what ends it. */
const lasting = (text: string, begin: (world: World) => () => void) =>
  duration.map(
    (seconds): Happening =>
      (world) => {
        world.later(seconds, begin(world));
        return `${text}, for ${seconds} s`;
      },
  );

/** A fault of which there are several kinds. */
const kinds = <Kind extends string>(
  all: readonly Kind[],
  text: string,
  begin: (world: World, kind: Kind) => () => void,
) =>
  fc
    .constantFrom(...all)
    .chain((kind) => lasting(`${text}: ${kind}`, (world) => begin(world, kind)));

const between = (world: World, each: Between) => {
  world.between.add(each);
  return () => world.between.delete(each);
};

/** Lets the flows' calls of Nomad fail whose names match. @returns what ends that. */
export function failReads(world: World, pattern: string): () => void {
  const failing = new RegExp(`^nomad[.]${pattern}$`);
  return between(world, async (carryOut, name) => {
    if (!failing.test(name)) return carryOut();
    throw new PortError("nomad", "unavailable", `${name}: no complete response within 5 s`);
  });
}

const READS =
  /^(nomad|autoScaling|compute)[.](instance|group|hooks|status|node|findNodes|pool|allocations)$/;
/** How old a read can be, in seconds. */
const STALE_SECONDS = 10;

/** What goes wrong around Drover. */
export const FAULTS: Readonly<Record<string, fc.Arbitrary<Happening>>> = {
  "events arrive badly": fc
    .constantFrom<readonly number[]>([], [0, 0], [0, 5], [20], [60], [3, 90])
    .chain((delays) =>
      lasting(`events of AWS arrive after [${delays.join(", ")}] s`, (world) => {
        world.hasSnapshotFault ||= delays[0] !== 0;
        world.deliveries = delays;
        return () => {
          world.deliveries = [0];
        };
      }),
    ),
  "messages arrive twice": fc.integer({ min: 1, max: 20 }).map((count) => (world) => {
    for (const flow of FLOW_NAMES) world.queuesOf.get(flow)?.queue.duplicateNext(count);
    return `the next ${count} messages of each queue arrive twice`;
  }),
  crash: fc.integer({ min: 1, max: 60 }).map((calls) => (world) => {
    world.hasSnapshotFault = true;
    world.crashes.dieIn(calls);
    return `the function dies after ${calls} more calls`;
  }),
  "AWS throttles": kinds(
    [
      "autoscaling:DescribeAutoScalingInstances",
      "autoscaling:DescribeAutoScalingGroups",
      "autoscaling:CompleteLifecycleAction",
      "ec2:DescribeInstances",
      "ssm:PutParameter",
      "ssm:SendCommand",
      "dynamodb:PutItem",
    ],
    "AWS throttles",
    (world, action) => {
      const { aws } = world.cluster;
      world.hasSnapshotFault ||= /Describe|dynamodb/.test(action);
      aws.faults.throttle(action);
      return () => aws.faults.heal(action);
    },
  ),
  "AWS throttles from the start": fc.integer({ min: 60, max: 600 }).map((seconds) => (world) => {
    const [id] = world.members().filter((each) => world.isServing(each));
    if (!id) return undefined;
    world.hasSnapshotFault = true;
    const end = between(world, async (carryOut, name) => {
      if (!/^autoScaling[.](instance|group|hooks)$/.test(name)) return carryOut();
      throw new PortError("auto-scaling", "throttled", "Rate exceeded");
    });
    world.cluster.aws.autoScaling.terminateInstance(id, false);
    world.later(seconds, end);
    return `${id} is replaced, and AWS throttles the flows' reads of Auto Scaling for ${seconds} s`;
  }),
  "short-lived credentials": fc.integer({ min: 15, max: 60 }).map((lives) => (world) => {
    const roles = world.cluster.vault.appRoles.get("approle");
    const role = roles?.get("drover");
    if (role) roles?.set("drover", { ...role, tokenTtlSeconds: lives });
    const token = { ...DROVER_NOMAD_TOKEN, ttlSeconds: lives + 5 };
    for (let at = 0; at < 600; at += lives) world.later(at, () => world.useNomadToken(token));
    world.later(600, () => world.useNomadToken(DROVER_NOMAD_TOKEN));
    return `Drover's tokens of Nomad and Vault live for only ${lives} s`;
  }),
  "Nomad fails": kinds(
    ["away", "throttled", "no-leader", "leader-lost", "answer-lost"],
    "Nomad",
    ({ cluster: { nomad } }, kind) => {
      nomad.faults.set(kind);
      return () => nomad.faults.set(undefined);
    },
  ),
  "one kind of call fails": kinds(
    ["allocations", "job", "node", "pool", "hosts"],
    "calls of Nomad fail",
    failReads,
  ),
  // An admission takes about ten requests in a row. At 3 s each, a function's time limit is too short for it.
  "Nomad is slow": fc
    .constantFrom([3, 60], [2, 600], [2, undefined], [1, undefined])
    .map(([takes, lasts]) => (world) => {
      if (world.isSlow) return undefined;
      world.isSlow = true;
      const { milliseconds } = world.network;
      const usual = milliseconds.nomad;
      milliseconds.nomad = 1_000 * takes;
      if (lasts)
        world.later(lasts, () => {
          milliseconds.nomad = usual;
          world.isSlow = false;
        });
      return `each request to Nomad takes ${takes} s, ${lasts ? `for ${lasts} s` : "from now on"}`;
    }),
  "Consul fails": kinds(
    ["away", "throttled", "no-leader", "overloaded", "answer-lost"],
    "Consul",
    (world, kind) => world.fail("consul", kind),
  ),
  "Vault fails": kinds(
    ["away", "throttled", "sealed", "no-active", "answer-lost"],
    "Vault",
    (world, kind) => world.fail("vault", kind),
  ),
  "Nomad forgets a node": toAny((world, id) => {
    const node = world.findNode(id);
    if (!node || world.silentSince.has(id)) return undefined;
    // Its allocations count as lost, like those of a silent client.
    world.wasSilent.add(id);
    world.byOperator(id, () => world.cluster.nomad.purge(node));
    return `Nomad forgets the node of ${id}, until its client registers again`;
  }),
  "Nomad's leader changes": fc.constant((world) => {
    world.cluster.nomad.changeLeader();
    return "Nomad has another leader";
  }),
  "reads are stale": lasting(`reads are up to ${STALE_SECONDS} s old`, (world) => {
    const answers = new Map<string, { readonly at: Date; readonly answer: unknown }>();
    return between(world, async (carryOut, name, args) => {
      if (!READS.test(name)) return carryOut();
      const now = world.clock.now();
      const key = `${name} ${JSON.stringify(args)}`;
      const known = answers.get(key);
      if (known && plusSeconds(known.at, STALE_SECONDS) > now) return known.answer as never;
      const answer = await carryOut();
      answers.set(key, { at: now, answer });
      return answer;
    });
  }),
  "clocks differ": fc.integer({ min: -5, max: 5 }).chain((skew) =>
    lasting(`the functions' clock is off by ${skew} s`, (world) => {
      world.skewSeconds = skew;
      return () => {
        world.skewSeconds = 0;
      };
    }),
  ),
};
