import { SERVER_HEALTH_ITEM } from "../../core/contracts/stored/server-health.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import type { Versions } from "../../core/contracts/versions.ts";
import type { MemoryTable } from "../../local/aws/table.ts";

/** Stores what drain-server would, for one server with these versions. */
export function storeServerVersions(table: MemoryTable, versions: Versions): void {
  const agents = Object.fromEntries(
    PRODUCTS.map((each) => [each, versions[each] ? { version: versions[each] } : {}]),
  );
  const servers = [
    { instanceId: "i-0000000000000a001", lifecycleState: "InService", hasData: true, agents },
  ];
  table.put({
    ...SERVER_HEALTH_ITEM,
    at: new Date(0).toISOString(),
    wanted: 1,
    products: [],
    servers,
  });
}
