import * as z from "zod";
import type { ApiHttp } from "../http/api.ts";

const Checks = z.array(z.object({ Node: z.string(), ServiceID: z.string(), Status: z.string() }));

/**
 * Whether the checks of Nomad's services pass, by the id of the allocation, which Nomad puts into the ids of its services.
 * A failing check of the node hides all its services. Those that the token may not read are left out.
 */
export async function listServiceChecks(http: ApiHttp): Promise<Map<string, boolean>> {
  const all =
    (await http.read({ method: "GET", path: "/v1/health/state/any" }, Checks))?.value ?? [];
  const failing = all.filter(({ Status }) => Status !== "passing" && Status !== "warning");
  const nodes = new Set(failing.flatMap(({ Node, ServiceID }) => (ServiceID ? [] : Node)));
  const passes = new Map<string, boolean>();
  for (const [checks, isPassing] of [
    [all, true],
    [failing, false],
  ] as const) {
    for (const { Node, ServiceID } of checks) {
      const id = /^_nomad-task-([0-9a-f-]{36})/.exec(ServiceID)?.[1];
      if (id) passes.set(id, isPassing && !nodes.has(Node));
    }
  }
  return passes;
}
