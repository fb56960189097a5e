import type { JobInput } from "../../../local/nomad/job.ts";
import { DAY, HOUR, MINUTE, type SeasonCluster } from "./cluster.ts";
import type { Functions } from "./functions.ts";

/** The namespace of the rule with `mayBeDown` that `drover init` suggests. Its missing replicas are no harm. */
export const DEVELOPMENT = "dev";

const FITS_NOWHERE = [{ attribute: "meta.gpu", operator: "=", value: "yes" }] as const;
const BROKEN: readonly JobInput[] = [
  { id: "needs-gpu", constraints: FITS_NOWHERE },
  { id: "trains", type: "batch", constraints: FITS_NOWHERE },
  { id: "wrong-image", fault: "pull" },
  { id: "crashes", fault: "crash" },
  { id: "never-ready", fault: "check", check: true },
];
/** Long enough for every alarm and message about missing replicas. */
const BROKEN_MINUTES = 120;

/**
 * If the file exempts their namespace, developers leave broken jobs running each Monday and Wednesday night, when an attached cluster's
 * groups are rolled or replaced.
 */
export function startDevelopers(world: SeasonCluster, functions: Functions): void {
  const { nomad, clock, config } = world;
  const rules = config.groups.flatMap(({ disruption }) => disruption.rules);
  if (!rules.some(({ namespace, mayBeDown }) => namespace === DEVELOPMENT && mayBeDown)) return;
  nomad.state.namespaces.add(DEVELOPMENT);
  const submit = () => {
    world.tell("developers submit broken jobs");
    for (const job of BROKEN)
      nomad.registerJob({
        ...job,
        namespace: DEVELOPMENT,
        cpu: 10,
        memoryMb: 10,
        image: `${world.minute}`,
      });
    functions.wake("clients", BROKEN_MINUTES);
    clock.in(BROKEN_MINUTES * MINUTE, () => {
      for (const { id } of BROKEN) nomad.stopJob(id, DEVELOPMENT);
    });
  };
  for (const day of [0, 2]) world.repeat(day * DAY + 23 * HOUR, 7 * DAY, submit);
}
