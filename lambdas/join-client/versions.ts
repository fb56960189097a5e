import { orUnread } from "../../core/cluster/failed-calls.ts";
import type { ScalingGroup } from "../../core/cluster/ports/aws.ts";
import { isInService } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { runningVersions } from "../../core/contracts/stored/server-health.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import {
  formatVersionsTag,
  type Versions,
  versionChangeRefusal,
} from "../../core/contracts/versions.ts";
import { again, next } from "../../core/engine/engine.ts";
import { giveUp } from "../../core/nodes/pass.ts";
import type { JoinPass, JoinStep } from "./state.ts";

const POLL_SECONDS = 15;
/** Delay before the alarm. Long enough for a server roll in progress to end the wait. */
const ALARM_SECONDS = 1_800;

/**
 * Holds a client at its launch hook while its release line (major.minor) is incompatible with the servers'. Abandoning the
 * client would only make Auto Scaling launch an identical one. If services need the client, it joins anyway: an outage is worse
 * than version skew.
 */
export const versionsFit: JoinStep = {
  name: "check its versions",
  async run(pass) {
    const { ports, config, record, joining, openHooks } = pass;
    const isHeld = openHooks.length > 0 && pass.mode === "act" && !pass.isInService;
    if (!config.cluster || !record.group || !isHeld || joining.introduced) return next;
    const versions = (await orUnread(pass, ports.compute.instance(pass.instanceId)))?.versions;
    const why = versions && (await checkVersionSkew(pass, versions));
    const group = why && (await ports.autoScaling.group(record.group));
    if (!group) return next;
    const isOutdated = formatVersionsTag(group.versions ?? {}) !== formatVersionsTag(versions);
    const need = await whyNeeded(pass, group);
    if (need) pass.saw(`${why}. It joins anyway, since ${need}`);
    else if (isOutdated || pass.pastDeadline) giveUp(pass, why);
    else {
      pass.allow(pass.joinPolicy.timeoutSeconds + POLL_SECONDS);
      if (secondsBetween(record.createdAt, pass.now) > ALARM_SECONDS)
        ports.metrics.count(METRICS.heldOff);
      return again(POLL_SECONDS, why);
    }
    return next;
  },
};

/** Compares release lines, since the releases of one line are compatible. Only a roll, which can wait, checks the patch level. */
async function checkVersionSkew(
  { ports }: JoinPass,
  { nomad, consul }: Versions,
): Promise<string | undefined> {
  const health = await ports.control.serverHealth();
  const lineOf = (version?: string): string | undefined => version?.split(".", 2).join(".");
  const wanted = { nomad: lineOf(nomad), consul: lineOf(consul) };
  return (
    health && versionChangeRefusal({ running: runningVersions(health), wanted, role: "clients" })
  );
}

/**
 * Why the client has to join despite the skew. Nomad never reports system jobs, such as the ingress, as blocked. So a group
 * with fewer than `minSize` instances in service is assumed to need the client for those jobs.
 */
async function whyNeeded(
  pass: JoinPass,
  { members, minSize }: ScalingGroup,
): Promise<string | undefined> {
  const { length } = members.filter((each) => isInService(each) && each.healthy);
  if (length < Math.max(1, minSize)) return "its group has too few instances in service";
  const [job] = await pass.ports.nomad.blockedJobs(pass.joinPolicy.nodePool);
  return job && `job ${job} can't be placed`;
}
