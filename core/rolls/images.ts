import type { Machine, ScalingGroup } from "../cluster/ports/aws.ts";
import type { PatchedGroup } from "../contracts/config/patching.ts";
import { isInService } from "../contracts/lifecycle.ts";
import type { RunItem } from "../contracts/stored/run-item.ts";

/** A group with its images. */
export interface Fleet extends ScalingGroup {
  /** The youngest first. EC2 keeps listing terminated instances for about an hour. */
  readonly machines: readonly Machine[];
  /** The image in the group's launch template and the image in its SSM parameter, if Drover may change the group's image. */
  readonly launched: string | undefined;
  readonly newest: string | undefined;
  /** When each of these images was built. An image that can't be launched is missing. */
  readonly createdAt: ReadonlyMap<string, Date>;
}

/** A group's patching state, derived from its machines and from the image trials that runs have recorded. */
export class PatchState {
  readonly group: PatchedGroup;
  readonly fleet: Fleet;
  /** The machines in service, the youngest first. */
  readonly serving: readonly Machine[];
  /** The runs that Drover has begun for this group, without dry runs. */
  readonly ownRuns: readonly RunItem[];
  readonly #runs: readonly RunItem[];

  constructor(group: PatchedGroup, fleet: Fleet, runs: readonly RunItem[]) {
    this.group = group;
    this.fleet = fleet;
    this.#runs = runs.filter(({ patch, asked }) => patch && !asked?.dryRun);
    this.ownRuns = this.#runs.filter(({ asked }) => asked?.group === group.name);
    const inService = fleet.members.filter(isInService);
    const ids = new Set(inService.map(({ instanceId }) => instanceId));
    this.serving = fleet.machines.filter(({ id }) => ids.has(id));
  }

  /** Once a group has rejected an image, no other group tries it. A group in which the image already worked keeps it. */
  isRejected(image: string | undefined): boolean {
    const [run] = withVerdict(this.#runs, image, "rejected");
    if (!run || !this.group.parameter) return false;
    if (withVerdict(this.ownRuns, image, "rejected").length > 0) return true;
    const hasServed = this.serving.some((it) => it.image === image && it.launchedAt < run.askedAt);
    return !hasServed && !this.hasPassedHere(image);
  }

  hasPassedHere(image: string | undefined): boolean {
    return withVerdict(this.ownRuns, image, "passed").length > 0;
  }

  /**
   * Whether the group may try the newest image. If the group has `testers`, the image must have passed its trial in one
   * of those groups. An empty group can't run a trial, so the image must have passed in some other group.
   */
  get mayTryNewest(): boolean {
    const { testers } = this.group;
    const passed = withVerdict(this.#runs, this.fleet.newest, "passed");
    if (testers) return passed.some(({ asked }) => testers.some((name) => name === asked?.group));
    return this.serving.length > 0 || passed.length > 0;
  }

  /** The image that the group is to launch. */
  get wanted(): string | undefined {
    const { newest, launched } = this.fleet;
    if (this.mayTryNewest && this.isUsable(newest)) return newest;
    return this.imageProblem ? this.fallback : launched;
  }

  /** What is wrong with the image that the group launches. A clean-up of old images may have deregistered it. */
  get imageProblem(): "was rejected" | "no longer exists" | undefined {
    const { launched, createdAt } = this.fleet;
    if (this.isRejected(launched)) return "was rejected";
    return launched && !createdAt.has(launched) ? "no longer exists" : undefined;
  }

  /** The image to launch instead of an unusable one: the image that the machines run, else the previous one, else the newest. */
  get fallback(): string | undefined {
    const rejected = withVerdict(this.#runs, this.fleet.launched, "rejected");
    const running = this.serving.map(({ image }) => image).find((each) => this.isUsable(each));
    const former = rejected.map(({ patch }) => patch?.previous);
    const newest = this.isUsable(this.fleet.newest) ? this.fleet.newest : undefined;
    return running ?? former.find((each) => each && !this.isRejected(each)) ?? newest;
  }

  /** The instances in the warm pool that have a rejected image. A group does not list them among its members. */
  get rejectedWarm(): Machine[] {
    const members = new Set(this.fleet.members.map(({ instanceId }) => instanceId));
    const warm = this.fleet.machines.filter(({ id, isEnding }) => !isEnding && !members.has(id));
    return this.group.hasWarmPool ? warm.filter(({ image }) => this.isRejected(image)) : [];
  }

  /** The image to revert to, if the run has set the group's current image and has reached no verdict on it. */
  beforeTrial({ patch }: RunItem): string | undefined {
    const { image, found, previous, verdict } = patch ?? {};
    const isSet = this.fleet.launched === image && found !== image;
    return isSet && !verdict && !this.isRejected(previous) ? previous : undefined;
  }

  /** Why the group has to be rolled, if it has to. @param limit machines launched and images built before this are too old. */
  patchReason(limit: Date): string | undefined {
    const { serving, wanted, fleet } = this;
    const tooOld = `would be older than ${this.group.maxAgeDays} days at the next maintenance window`;
    const oldest = serving.at(-1);
    if (oldest && oldest.launchedAt < limit) return `${oldest.id} ${tooOld}`;
    if (!wanted) return undefined;
    const bad = serving.find(({ image }) => this.isRejected(image));
    if (bad) return `${bad.id} has the rejected image ${bad.image}`;
    const stale = this.imagesBuiltBefore(limit).find((image) => image !== wanted);
    return stale && wanted === fleet.newest ? `image ${stale} ${tooOld}` : undefined;
  }

  /** The images that the group launches or runs, and that were built before `limit`. */
  imagesBuiltBefore(limit: Date): string[] {
    const { launched = [], createdAt } = this.fleet;
    const images = [launched, this.serving.map(({ image }) => image)].flat();
    return images.filter((image) => (createdAt.get(image) ?? limit) < limit);
  }

  isUsable(image: string | undefined): boolean {
    return image !== undefined && this.fleet.createdAt.has(image) && !this.isRejected(image);
  }
}

function withVerdict(
  runs: readonly RunItem[],
  image: string | undefined,
  verdict: "passed" | "rejected",
): RunItem[] {
  return runs.filter(({ patch }) => image && patch?.image === image && patch.verdict === verdict);
}
