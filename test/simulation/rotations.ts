import * as fc from "fast-check";
import { PortError } from "../../core/engine/ports/index.ts";
import { delayReads } from "../../local/aws/late-reads.ts";
import { SECRET } from "../helpers/rotating.ts";
import { RotatingFleet } from "../helpers/rotating-fleet.ts";
import { lagOf } from "./late-reads.ts";

/** What Drover promises about rotations. */
export const ROTATION_INVARIANTS = {
  held: "Drover revokes no credential that a consumer holds",
  oneAtATime: "a rotation has at most one consumer down",
  secret: "no credential is in a record, the journal, a message or an event",
  working: "in the end every consumer runs with a valid credential",
  orphans: "in the end the current credential is the only one of Drover's",
  edits: "a rotation keeps the other fields of the secret",
  blame: "Drover reports no edit of the secret that nobody has made",
  deadLetters: "no message of a rotation is given up",
} as const;

/** @param n chooses among the variants. @returns what ends the fault, if it lasts. */
type Fault = (world: RotatingFleet, id: string, n: number) => unknown;

const inSet =
  (set: "broken" | "picky"): Fault =>
  (world, id) => {
    world[set].add(id);
    return () => world[set].delete(id);
  };

const AWS_ACTIONS = {
  "Secrets Manager": [
    "DescribeSecret",
    "GetSecretValue",
    "PutSecretValue",
    "UpdateSecretVersionStage",
  ].map((each) => `secretsmanager:${each}`),
  "Systems Manager": ["ssm:SendCommand", "ssm:ListCommandInvocations", "ssm:PutParameter"],
  "Auto Scaling": ["autoscaling:DescribeAutoScalingGroups"],
  DynamoDB: ["dynamodb:GetItem", "dynamodb:PutItem"],
  SQS: ["sqs:SendMessage"],
  EventBridge: ["events:PutEvents"],
};

/** Messages fail without these services, and may rightly end as dead letters. */
const ENGINE_SERVICES = /^(DynamoDB|SQS|EventBridge)/;

const outageOf =
  (actions: string[]): Fault =>
  ({ aws: { faults } }, _id, n) => {
    const failing = n % 2 === 0 ? actions : [actions[(n >> 1) % actions.length]];
    for (const action of failing) faults.breakDown(action);
    return () => failing.map((action) => faults.heal(action));
  };

const FAULTS: Readonly<Record<string, Fault>> = {
  "a unit can't start": inSet("broken"),
  "a unit refuses any other credential": inSet("picky"),
  "no unit can start": (world) => {
    for (const id of world.machines.keys()) world.broken.add(id);
    return () => world.broken.clear();
  },
  "an SSM agent is down": (world, id) => {
    world.aws.managedNodes.stopAgent(id);
    return () => world.machines.has(id) && world.aws.managedNodes.startAgent(id);
  },
  "a machine is replaced": (world, id) => world.aws.ec2.terminate(id),
  "the server fails": ({ thing }, _id, n) => {
    thing.fail(thing.troubles[n % thing.troubles.length]);
    return () => thing.fail(undefined);
  },
  "an answer of the server is lost": ({ thing }) => thing.loseAnswer(),
  ...Object.fromEntries(
    Object.entries(AWS_ACTIONS).map(([name, actions]) => [`${name} fails`, outageOf(actions)]),
  ),
  "the function dies": ({ crashes }, _id, n) => crashes.dieIn(1 + n),
  "an operator asks for a rotation": (world) => world.request(),
  "an operator edits another field": (world, _id, n) => world.edit(`note ${n}`),
  "an operator revokes the current credential": (world) => world.revokeByHand(),
  "an operator revokes the previous credential": (world) => world.revokeByHand("AWSPREVIOUS"),
  "an operator stores the previous credential again": (world) =>
    world.store(world.valueAt("AWSPREVIOUS")),
  "an operator stores another credential": (world) => world.storeAnother(),
};

const Story = fc.record({
  kind: fc.constantFrom("vault-token", "consul-token", "nomad-token", "vault-secret-id"),
  action: fc.constantFrom("restart", "reload"),
  count: fc.integer({ min: 2, max: 5 }),
  faults: fc.array(
    fc.record({
      name: fc.constantFrom(...Object.keys(FAULTS)),
      // The first rotation begins after 10 s.
      at: fc.oneof(fc.nat(10), fc.nat(90), fc.nat(300), fc.nat(1_800)),
      seconds: fc.constantFrom(20, 200, 1_500),
      n: fc.nat(59),
    }),
    { minLength: 1, maxLength: 6 },
  ),
});

const HOUR = 3_600;
const EVERY_SECONDS = 6 * HOUR;

/**
 * Plays a seed's story about a rotation.
 * @param tamper builds a defect into Drover, for the tests of the invariants.
 * @returns the invariants that the story breaks, and the story as text.
 */
export async function simulateRotation(
  seed: number,
  tamper?: (world: RotatingFleet) => unknown,
  lagSeconds?: number,
) {
  const [{ faults, ...setting }] = await fc.sample(Story, {
    seed,
    numRuns: 1,
    plugins: [fc.unbiased()],
  });
  const world = new RotatingFleet({ ...setting, settings: { everySeconds: EVERY_SECONDS } });
  tamper?.(world);
  const { clock, thing } = world;
  const lines: string[] = [];
  const tell = (text: string, at = clock.now()) => lines.push(`${at.toISOString()} ${text}`);
  // Drover has seen the first credential.
  await clock.advance(310);
  const lag = lagOf(seed, lagSeconds);
  if (lag) delayReads(world.aws, clock, lag);
  for (const { name, at, seconds, n } of faults) {
    world.at(at, async () => {
      const id = [...world.machines.keys()][n % world.machines.size];
      if (!id) return;
      tell(`FAULT ${name} (${id}, ${n})`);
      const end = await Promise.try(FAULTS[name], world, id, n).catch((error) => {
        if (!(error instanceof PortError)) throw error;
        tell("the server did not answer the operator");
      });
      if (typeof end === "function") world.at(seconds, () => [tell(`OVER ${name}`), end()]);
    });
  }
  world.at(10, () => world.request());

  // Nobody helps. Only the next scheduled rotation delivers what an operator has stored between two attempts.
  await clock.advance(2 * HOUR + EVERY_SECONDS);
  const orphans = async () => {
    for (let waited = 0; (await world.record()).attempt && waited < HOUR; waited += 60)
      await clock.advance(60);
    const current = await thing.kind.identify(world.valueAt());
    return (await thing.kind.madeFor()).filter((each) => each !== current?.accessor);
  };
  const hasOrphans = (await orphans()).length > 0;
  const isWorking = world.allWork();
  // An orphan has to be found on two days.
  if (hasOrphans) await clock.advance(42 * HOUR);

  const written = world.written();
  const holds = {
    held: world.cutOff.length === 0,
    oneAtATime: world.mostDown <= 1,
    secret: !world.aws.secrets
      .secret(SECRET)
      .versions.some(({ value }) => written.includes(world.credentialIn(value))),
    working: isWorking,
    orphans: (await orphans()).length === 0,
    edits: world.valueAt().note === world.note,
    blame:
      !written.includes("somebody else") ||
      faults.some(({ name }) => /^an operator (stores|edits)/.test(name)),
    deadLetters:
      world.world.deadLetters.bodies().length === 0 ||
      faults.some(({ name }) => ENGINE_SERVICES.test(name)),
  };
  const broken = Object.entries(ROTATION_INVARIANTS).flatMap(([key, text]) =>
    holds[key] ? [] : text,
  );
  for (const { text, at } of world.world.journal.all()) tell(text, at);
  lines.sort((a, b) => a.slice(0, 24).localeCompare(b.slice(0, 24)));
  return {
    broken,
    lines: [
      `seed ${seed}: ${JSON.stringify({ ...setting, lag })}`,
      ...lines,
      ...world.cutOff,
      ...broken.map((each) => `BROKEN: ${each}`),
    ],
  };
}
