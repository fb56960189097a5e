import * as z from "zod";
import { createServicesRecord } from "../../core/clients/aws/services.ts";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import { Events, nodePages } from "../../core/clients/nomad/nodes.ts";
import { SERVICES_VALID_SECONDS, type ServiceList } from "../../core/contracts/stored/services.ts";
import { formatTime, secondsBetween } from "../../core/contracts/util/time.ts";
import { UserError } from "../errors.ts";
import { ask, askWithin, describeMissingAnswer } from "./answer.ts";
import type { TableConnection } from "./table.ts";

// NOMAD_ADDR is often a tunnel on localhost, so only the nodes behind it show which cluster it leads to.

/** What Nomad says is shown after this wait for the table, since AWS may be the part that is down. */
export const TABLE_WAIT_SECONDS = 2;
/** A Nomad that hangs must not cost its whole timeout twice. */
const NOMAD_WAIT_SECONDS = 3;
/** The console checks again after this time, since a tunnel can be replaced. */
const VERDICT_SECONDS = 15;
/** Nomad's clock and that of Drover's functions may differ by this much. */
const SKEW_SECONDS = 60;

const CHECK = Symbol("the check of NOMAD_ADDR");
type Check = (nomad: ApiHttp) => Promise<UserError | undefined>;
type BoundVariables = Variables & { readonly [CHECK]?: Check };

/**
 * Binds a shell's variables to a deployment: whatever asks Nomad with them fails if NOMAD_ADDR leads
 * to another cluster.
 * @param onUnchecked is told why, if the table can't be read. Nomad is asked all the same.
 */
export function bindToDeployment(
  variables: Variables,
  table: () => Promise<TableConnection>,
  onUnchecked?: (text: string) => void,
): Variables {
  /** The last list that was read, also after the wait for it had ended. */
  let stored: ServiceList | undefined;
  let last: { readonly at: number; readonly verdict: ReturnType<Check> } | undefined;
  let hasTold = false;

  async function readStored(): Promise<void> {
    stored = (await createServicesRecord(await table()).get("services"))?.list;
  }

  const judge: Check = async (nomad) => {
    const reading = await askWithin(TABLE_WAIT_SECONDS, ask(readStored));
    if (reading.kind !== "said" && !stored && !hasTold) {
      hasTold = true;
      onUnchecked?.(
        `NOMAD_ADDR may lead to another cluster. ${describeMissingAnswer("The table", reading)}`,
      );
    }
    const list = stored;
    if (!list) return undefined;
    const comparison = ask(() => isAnotherCluster(nomad, list));
    const isOther = await askWithin(NOMAD_WAIT_SECONDS, comparison);
    // A failure is left to the caller's own request, which may need other rights, or no leader.
    if (isOther.kind !== "said" || !isOther.value) return undefined;
    return new UserError(
      `NOMAD_ADDR seems to lead to another cluster, since it has none of the nodes that this deployment had at ${formatTime(list.at)}`,
    );
  };

  const check: Check = (nomad) => {
    if (!last || Date.now() - last.at > VERDICT_SECONDS * 1_000)
      last = { at: Date.now(), verdict: judge(nomad) };
    return last.verdict;
  };
  const bound: BoundVariables = { ...variables, [CHECK]: check };
  return bound;
}

/** @throws {UserError} if the variables are bound to a deployment, and this Nomad is another cluster's. */
export async function requireSameCluster(variables: BoundVariables, nomad: ApiHttp): Promise<void> {
  const error = await variables[CHECK]?.(nomad);
  if (error) throw error;
}

const Stub = z.object({ ID: z.string(), CreateIndex: z.number() });
const History = z.object({ Events });

/** Whether Nomad has none of the list's nodes, and their replacement since the list does not explain that. */
async function isAnotherCluster(nomad: ApiHttp, { nodeIds, at }: ServiceList): Promise<boolean> {
  if (!nodeIds) return false;
  let oldest: z.output<typeof Stub> | undefined;
  for await (const page of nodePages(nomad, Stub, { perPage: 500 })) {
    for (const node of page) {
      if (nodeIds.some((id) => node.ID.startsWith(id))) return false;
      if (!oldest || node.CreateIndex < oldest.CreateIndex) oldest = node;
    }
  }
  // A cluster that has just lost its last node looks the same, until its next list is stored.
  if (!oldest)
    return nodeIds.length > 0 && secondsBetween(at, new Date()) <= SERVICES_VALID_SECONDS;
  // In this cluster, a node that had registered before the list would be in it.
  const node = await nomad.read({ method: "GET", path: `/v1/node/${oldest.ID}` }, History);
  const since = node?.value.Events?.[0]?.Timestamp;
  return since !== undefined && secondsBetween(since, at) > SKEW_SECONDS;
}
