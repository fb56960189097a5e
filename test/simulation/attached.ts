import * as fc from "fast-check";
import { KEEP_INSTANCE_META_KEY } from "../../core/contracts/names.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import { coverageOf } from "../helpers/attached.ts";
import { INGRESS } from "../helpers/load-balancer.ts";
import type { Setting } from "./setting.ts";
import { type Broken, type Invariant, UNMANAGED, type World } from "./world.ts";

export const asFound: fc.Arbitrary<Setting["asFound"]> = fc.record({
  isNamedAfterHost: fc.constantFrom(true, true, true, false),
  hasConsul: fc.boolean(),
  pools: fc.array(
    fc.record({ instances: fc.integer({ min: 1, max: 4 }), isInFile: fc.boolean() }),
    {
      maxLength: 2,
    },
  ),
});

/**
 * Gives the cluster the settings of a team's own group. They follow from the seed, and draw nothing, so the rest of each story
 * stays as it is.
 */
export function withGroupSettings(setting: Setting): Setting {
  const share = (divisor: number, count: number) => Math.floor(setting.seed / divisor) % count;
  const loadBalancer = [
    { delaySeconds: 300, healthCheckType: "EC2" },
    { delaySeconds: 30, healthCheckType: "ELB" },
  ][share(1, 5)];
  const asFound = {
    ...setting.asFound,
    loadBalancer,
    weight: [4][share(5, 4)],
    protectsForSeconds: [1_200][share(20, 7)],
    unmanagedNodes: [2][share(140, 4)],
    namesDiffer: share(3, 2) === 0,
  };
  const hasChecksInConsul = asFound.hasConsul && share(7, 3) > 0;
  const jobs = setting.jobs.map((job) =>
    job.check && hasChecksInConsul ? { ...job, check: "consul" as const } : job,
  );
  return { ...setting, asFound, jobs: [...jobs, ...(loadBalancer ? [INGRESS] : [])] };
}

export const GROUP_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "no drain stops the ingress of a registered target": { watch: ingressStopped },
  "no protected instance is replaced by choice": { watch: protectionOverridden },
  "no size of a group with weights is set": {
    watch: ({ between, setting }, broken) =>
      between.add((carryOut, name, args) => {
        if (setting.asFound?.weight && /[.]set(Size|Maximum)$/.test(name))
          broken(`${name} ${args}`);
        return carryOut();
      }),
  },
};

/** EC2's own deadline allows it. So does a drain that keeps its instance, unless Auto Scaling would replace the instance for that. */
function ingressStopped(world: World, broken: Broken): void {
  const { loadBalancer } = world.setting.asFound ?? {};
  if (!loadBalancer) return;
  world.between.add((carryOut, name, [nodeId, request]) => {
    const id = name === "nomad.drain" && !request.ignoreSystemJobs && world.instanceOf(nodeId);
    if (!id || !world.group.members.get(id)?.target || world.touched.has(id)) return carryOut();
    const { rebalance, health } = world.setting;
    const mayKeep = request.meta[KEEP_INSTANCE_META_KEY] || [rebalance, health].includes("drain");
    const isAllowed = mayKeep && loadBalancer.healthCheckType === "EC2";
    if (!isAllowed && !world.isTakenByEc2(id)) broken(`${id} is ${world.lifecycleState(id)}`);
    return carryOut();
  });
}

function protectionOverridden(world: World, broken: Broken): void {
  world.between.add((carryOut, name, [id]) => {
    const { protectsNewInstances, members } = world.group;
    const isProtected = protectsNewInstances && members.get(id)?.protectedFromScaleIn;
    if (isProtected && world.isServing(id) && world.findNode(id) && world.endsInstance(name, id))
      broken(id);
    return carryOut();
  });
}

/** An instance may lack a node for ten minutes, and two sweeps may pass until one has seen that begin and end. */
const UNREPORTED_SECONDS = 720;

export const COVERAGE_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "each instance in service is watched or reported": {
    watch: unreportedForLong,
    atEnd(world) {
      const { inService, watched, gaps = [] } = coverageOf(world) ?? {};
      const all = serving(world);
      const withNode = all.filter((id) => world.findNode(id)).length;
      const unnamed = (world.setting.asFound?.pools ?? []).flatMap(({ isInFile }, index) =>
        isInFile || gaps.some(({ title }) => title.endsWith(`pool-${index}`))
          ? []
          : `pool-${index} is not reported`,
      );
      if (inService === all.length && watched === withNode) return unnamed;
      return [
        `${withNode} of ${all.length} have a node, and ${watched} of ${inService} are watched`,
      ];
    },
  },
};

function serving(world: World): string[] {
  const members = world.cluster.aws.autoScaling
    .groups()
    .filter(({ name }) => name !== UNMANAGED)
    .flatMap(({ members }) => [...members.keys()]);
  return members.filter((id) => world.isServing(id));
}

function unreportedForLong(world: World, broken: Broken): void {
  let since = new Map<string, Date>();
  const look = () => {
    const now = world.clock.now();
    const coverage = coverageOf(world);
    // A sweep that can't read Auto Scaling or Nomad raises its own alarm, and has no count.
    const missing =
      coverage && !world.hasFault ? serving(world).filter((id) => !world.findNode(id)) : [];
    since = new Map(missing.map((id) => [id, since.get(id) ?? now]));
    for (const [id, at] of since) {
      const isNamed = coverage.gaps.some(({ why }) => why.includes(id) || why.includes("…"));
      if (!isNamed && secondsBetween(at, now) > UNREPORTED_SECONDS) broken(`${id} has no node`);
    }
    world.clock.in(60, look);
  };
  look();
}
