import type { ScalingGroup } from "../../core/cluster/ports/aws.ts";
import { isServersGroup } from "../../core/contracts/config/cluster.ts";
import { runningVersions } from "../../core/contracts/stored/server-health.ts";
import { versionsOf, whyRefused } from "../../core/contracts/versions.ts";
import { again, finish } from "../../core/engine/engine.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { RunPass, RunResult } from "./run.ts";

const POLL_SECONDS = 60;

/** Ends a roll whose new instances would break the rule for versions. It is asked before each drain, since a deployment can change them. */
export async function refuseVersions(
  pass: RunPass,
  group: ScalingGroup,
): Promise<RunResult | undefined> {
  try {
    const isServers = isServersGroup(pass.config, group.name);
    const why = await (isServers ? whyNotServers(pass, group) : whyNotClients(pass, group));
    if (why) return pass.nodes.length > 0 ? pass.stop(why) : finish("refused", why);
  } catch (error) {
    if (!(error instanceof PortError)) throw error;
    const why = `the servers' versions can't be read: ${error.message}`;
    if (error.kind === "unavailable" || error.kind === "throttled") return again(POLL_SECONDS, why);
    // An existing Vault may not know this function's role.
    pass.saw(why);
  }
  return undefined;
}

/** This function can't ask Vault. drain-server checks again with fresh state, before it has a server replaced. */
async function whyNotServers(
  { ports }: RunPass,
  { versions }: ScalingGroup,
): Promise<string | undefined> {
  const health = versions && (await ports.control.serverHealth());
  const running = health && runningVersions(health);
  return versions && running?.servers.length
    ? whyRefused({ running, wanted: versions })
    : undefined;
}

/** In an attached cluster Drover knows the version of new clients only from `join.nomadVersion`. */
async function whyNotClients(
  { ports, config }: RunPass,
  { name, versions }: ScalingGroup,
): Promise<string | undefined> {
  const { nomadVersion } = config.groups.find((each) => each.name === name)?.join ?? {};
  const { nomad = nomadVersion, consul } = versions ?? versionsOf(config.cluster?.software);
  const servers = await Promise.all([
    nomad ? ports.serverVersions("nomad") : [],
    consul ? ports.serverVersions("consul") : [],
  ]);
  return whyRefused({
    running: { servers: servers.flat() },
    wanted: { nomad, consul },
    role: "clients",
  });
}
