import type { ApiCall } from "../../core/clients/http/api.ts";
import type { JobRef } from "../../core/cluster/ports/workloads.ts";
import type { Product } from "../../core/contracts/stored/snapshots.ts";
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

const VALUE = "stored before the fault";

function markersOf({ namespace, jobId }: JobRef): Marker[] {
  const secret = `${namespace}/${jobId}`;
  return [
    {
      product: "nomad",
      what: `the Nomad variable ${jobId}`,
      path: `/v1/var/${jobId}`,
      query: { namespace },
      body: { Items: { value: VALUE } },
      byHand: `nomad var purge -namespace ${namespace} ${jobId}`,
    },
    {
      product: "consul",
      what: `the Consul key ${jobId}`,
      path: `/v1/kv/${jobId}`,
      query: { raw: "" },
      body: VALUE,
      byHand: `consul kv delete ${jobId}`,
    },
    {
      product: "vault",
      what: `secret/${secret} in Vault`,
      path: `/v1/secret/data/${secret}`,
      deletePath: `/v1/secret/metadata/${secret}`,
      body: { data: { value: VALUE } },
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
      if (!answer?.body.includes(VALUE)) return wrong(`${what} is lost`, "drover doctor");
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
