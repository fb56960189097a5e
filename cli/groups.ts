import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { listGroups } from "../core/clients/aws/auto-scaling.ts";
import { serversGroup } from "../core/contracts/config/cluster.ts";
import { UserError } from "../views/errors.ts";
import type { Deployment } from "./deployment.ts";

/** @throws {UserError} if the configuration has no such group, or without one, if Auto Scaling has none. */
export async function checkGroup({ config }: Deployment, group: string): Promise<void> {
  if (config) {
    const names: string[] = config.groups.map(({ name }) => name);
    if (config.cluster) names.push(serversGroup(config));
    if (names.includes(group)) return;
    throw new UserError(`there is no group ${group}, only: ${names.join(", ")}`);
  }
  // Whoever may not ask Auto Scaling can still use the right name.
  const found = await listGroups(new AutoScalingClient({}), [group]).catch(() => undefined);
  if (found?.length === 0) {
    throw new UserError(`Auto Scaling has no group ${group}: check the name, or pass --config`);
  }
}
