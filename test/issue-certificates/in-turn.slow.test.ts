// A large cluster, of whose requests a check reads only a part. Every check is a cold start.
import { describe, expect, it, vi } from "vitest";
import { METRICS } from "../../core/contracts/names.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { Certificates, newKeys, PATHS } from "../helpers/certificates.ts";
import { LAUNCH_HOOK } from "../helpers/launches.ts";

const MACHINES = 1_000;
const ROUND = 5;
const DAY = 86_400;
const publicKey = newKeys().publicKey.export({ type: "spki", format: "pem" });

async function largeCluster() {
  const world = new Certificates();
  const { aws, clock } = world;
  const inDays = (days: number) => addSeconds(clock.now(), days * DAY);
  const write = (id: string, request: object) =>
    aws.roleOf(id).overwrite(`${PATHS.requests}/${id}`, JSON.stringify(request));
  const ids = [];
  for (let n = 0; n < MACHINES; n++) ids.push(await world.launch("test-general"));
  for (const id of ids) write(id, { inUseUntil: inDays(29) });
  await clock.advance(2 * DAY);
  /** @returns for each check whether it has counted the metric. */
  async function checks(count: number, metric: string = METRICS.certificateExpiring) {
    const counted: boolean[] = [];
    for (let n = 0; n < count; n++) {
      world.counted.clear();
      await world.check();
      counted.push(world.counted.has(metric));
    }
    return counted;
  }
  const isIssued = (id: string) => aws.parameters.find(`${PATHS.issued}/${id}`) !== undefined;
  return { world, aws, ids, last: ids.at(-1), inDays, write, checks, isIssued };
}

type Large = Awaited<ReturnType<typeof largeCluster>>;

it("a check makes fewer than half of the reads that all requests take, and takes none for lost", async () => {
  const { aws, checks } = await largeCluster();
  const { calls } = vi.spyOn(aws.faults, "check").mock;
  expect(await checks(ROUND)).not.toContain(true);
  const reads = calls.filter(([action]) => action.startsWith("ssm:Get"));
  expect(reads.length / ROUND).toBeLessThan(MACHINES / 10 / 2);
});

describe("a request whose event was lost", () => {
  async function withJoiningMachine() {
    const large = await largeCluster();
    const { members } = large.aws.autoScaling.createGroup({
      ...{ name: "test-general", minSize: 1, maxSize: 1, desiredCapacity: 1 },
      hooks: [LAUNCH_HOOK],
    });
    await large.world.clock.advance(60);
    const [id] = members.keys();
    await large.world.introductions.prepare(id);
    large.write(id, { publicKey });
    return { ...large, id };
  }

  it("is answered by the next check if the machine is joining", async () => {
    const { checks, isIssued, id } = await withJoiningMachine();
    await checks(1);
    expect(isIssued(id)).toBe(true);
  });

  it("is answered in its turn while Auto Scaling is away", async () => {
    const { aws, checks, isIssued, id } = await withJoiningMachine();
    aws.faults.breakDown("autoscaling:DescribeAutoScalingGroups");
    await checks(ROUND + 1);
    expect(isIssued(id)).toBe(true);
  });

  it("is answered in its turn although Parameter Store refuses every stored cursor", async () => {
    const { aws, checks, isIssued, write, last } = await largeCluster();
    write(last, { publicKey });
    for (let turn = 0; turn < ROUND; turn++) {
      const value = JSON.stringify({ turn, cursor: "expired" });
      aws.parameters.put({ name: PATHS.memory, value, type: "String", overwrite: true });
      await checks(1);
    }
    expect(isIssued(last)).toBe(true);
  });
});

it.each([
  [
    "a certificate that expires",
    METRICS.certificateExpiring,
    ({ write, last, inDays }: Large) => write(last, { inUseUntil: inDays(3) }),
  ],
  [
    "a lost request",
    METRICS.certificateExpiring,
    ({ world, last }: Large) => world.introductions.remove(last),
  ],
  [
    "a forged request",
    METRICS.certificateRequestFailed,
    ({ aws, last }: Large) => {
      const [name, value] = [`${PATHS.requests}/${last}`, JSON.stringify({ publicKey })];
      aws.parameters.put({ name, value, overwrite: true, by: "arn:aws:iam::111111111111:user/me" });
    },
  ],
])("%s is found in one round, and counted until it is repaired", async (_, metric, cause) => {
  const large = await largeCluster();
  const { world, checks, write, last, inDays } = large;
  await cause(large);
  await checks(ROUND, metric);
  expect(await checks(ROUND, metric)).not.toContain(false);
  await world.introductions.prepare(last);
  write(last, { inUseUntil: inDays(29) });
  expect(await checks(1, metric)).toEqual([false]);
});

it("the listing reaches a machine outside AWS, which EC2 does not show", async () => {
  const { world, aws, checks, inDays } = await largeCluster();
  const name = `${PATHS.requests}/mi-0123456789abcdef0`;
  aws.parameters.put({ name, value: JSON.stringify({ inUseUntil: inDays(3) }), type: "String" });
  expect(await checks(ROUND + 1)).toContain(true);
  expect(world.logged.join()).toContain("mi-0123456789abcdef0 uses expires");
});
