import type { ApiCall } from "../../core/clients/http/api.ts";
import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
import { quoted } from "../../core/contracts/util/text.ts";
import { ok, type Result, wrong } from "../doctor/finding.ts";
import type { Drill } from "./drill.ts";

/** A value that is stored before a server is lost, and has to be there afterwards. */
interface Marker extends Pick<ApiCall, "path" | "query" | "body"> {
  readonly product: Product;
  readonly what: string;
  readonly byHand: string;
  /** @default `path` */
  readonly deletePath?: string;
}

/** The same in each run, so that a marker whose removal has failed ends with the next `server` drill. */
const NAME = "drover-drill";

function markersOf({ namespace, jobId }: JobRef): Marker[] {
  const secret = `${namespace}/${NAME}`;
  return [
    {
      product: "nomad",
      what: `the Nomad variable ${NAME}`,
      path: `/v1/var/${NAME}`,
      query: { namespace },
      body: { Items: { value: jobId } },
      byHand: `nomad var purge -namespace ${quoted(namespace)} ${NAME}`,
    },
    {
      product: "consul",
      what: `the Consul key ${NAME}`,
      path: `/v1/kv/${NAME}`,
      query: { raw: "" },
      body: jobId,
      byHand: `consul kv delete ${NAME}`,
    },
    {
      product: "vault",
      what: `secret/${secret} in Vault`,
      path: `/v1/secret/data/${secret}`,
      deletePath: `/v1/secret/metadata/${secret}`,
      body: { data: { value: jobId } },
      byHand: `vault kv metadata delete -mount=secret ${secret}`,
    },
  ];
}

/** Stores a value in each of Nomad, Consul and Vault. @returns the check that they are still there. */
export async function storeMarkers(run: Drill): Promise<() => Promise<Result>> {
  const markers = markersOf({ namespace: run.options.namespace, jobId: run.id });
  for (const marker of markers) {
    const { product, what, path, query, body, byHand } = marker;
    const put = () => run.api(product).send({ method: "PUT", path, query, body, repeatable: true });
    await run.create(what, put, { byHand, remove: () => remove(run, marker) });
  }
  return async () => {
    for (const { product, what, path, query } of markers) {
      const answer = await run.api(product).send({ method: "GET", path, query });
      if (!answer?.body.includes(run.id)) return wrong(`${what} is lost`, "drover doctor");
    }
    return ok("a variable, a key and a secret are still there");
  };
}

/** Removes the markers of the drill that had this job. */
export async function removeMarkers(run: Drill, job: JobRef): Promise<void> {
  for (const marker of markersOf(job)) await remove(run, marker);
}

function remove(run: Drill, { product, path, deletePath = path, query }: Marker): Promise<unknown> {
  return run.api(product).send({ method: "DELETE", path: deletePath, query, repeatable: true });
}
