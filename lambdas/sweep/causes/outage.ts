import { outageIn } from "../../../core/contracts/server-outage.ts";
import { TITLES } from "../../../core/contracts/stored/snapshots.ts";
import type { PortError } from "../../../core/engine/ports/index.ts";
import type { SweepPorts } from "../ports.ts";
import type { Survey } from "../survey.ts";
import type { TryCall } from "../sweeper.ts";

/**
 * Finds out which servers have made a read fail, and how.
 * @param hasAnswered another request to the same servers has succeeded.
 */
export async function readOutage(
  product: "nomad" | "consul",
  error: PortError | undefined,
  hasAnswered: boolean,
  ports: SweepPorts,
  tryCall: TryCall,
): Promise<Survey["outages"]> {
  if (error?.kind !== "unavailable") return {};
  const outage = outageIn(error.message);
  // The request for the product's token may have failed, in Vault or in AWS.
  if (error.system === "vault") return { vault: outage };
  if (error.system !== product && error.system !== "time") return {};
  if (outage !== "no-answer") return { [product]: outage };
  if (hasAnswered) return {};
  // Without a leader, Nomad holds a request for 5 s and Consul for 7 s, so the read has timed out as on a cut network.
  const hasLeader = await tryCall(`the leader of ${TITLES[product]}`, async () =>
    ports[product]?.hasLeader(),
  );
  return { [product]: hasLeader === false ? "no-leader" : outage };
}
