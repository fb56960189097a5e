import { createClusterKeys } from "../../core/clients/aws/cluster-keys.ts";
import { type Connections, flowHandler, type Wiring } from "../runtime/compose.ts";
import { connectLaunches } from "../runtime/connect.ts";
import { connectServerFlow } from "../runtime/connect-servers.ts";
import { joinServer } from "./flow.ts";

/** Puts a new server in service once it votes in Consul, Nomad and Vault, or has the server replaced. */
export const handler = flowHandler(joinServer, connectJoinServer);

export async function connectJoinServer(wiring: Wiring): Promise<Connections> {
  const clusterKeys = createClusterKeys(wiring.secrets, wiring.config.name);
  return { ...(await connectServerFlow(wiring)), ...connectLaunches(wiring), clusterKeys };
}
