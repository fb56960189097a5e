import { chunksOf } from "../../core/clients/aws/sdk.ts";
import { openApi } from "../../core/clients/http/api.ts";
import { NOMAD } from "../../core/clients/nomad/index.ts";
import { READS_AT_ONCE } from "../../core/clients/nomad/lists.ts";
import { createServicesReader } from "../../core/clients/nomad/services.ts";
import { testConfig } from "../helpers/samples.ts";

// One reading of `services.ts`, with the connections that `drover services` opens.

const [way, address = ""] = process.argv.slice(2);
const { groups } = testConfig({
  groups: [{ name: "clients", disruption: { singleReplica: "auto" } }],
});
const options = { address, token: async () => "token", maxSockets: 25, requestTimeoutSeconds: 60 };
const { http, transport, close } = openApi(NOMAD, options);

/** Hands each entry of a list to `take`, and keeps nothing. */
async function list(path: string, take: (entry: { ID: string; JobID: string }) => unknown) {
  for (let next: string | undefined = ""; next !== undefined;) {
    const { body, headers } = await transport.send({
      method: "GET",
      path: `${path}?next_token=${next}`,
    });
    JSON.parse(body).forEach(take);
    next = headers["x-nomad-nexttoken"];
  }
}

async function bare(): Promise<undefined> {
  const paths = new Set<string>();
  await Promise.all([
    list("/v1/evaluations", () => {}),
    list("/v1/deployments", () => {}),
    list("/v1/allocations", ({ JobID }) => paths.add(`/v1/job/${JobID}`)),
    list("/v1/nodes", ({ ID }) => paths.add(`/v1/node/${ID}`)),
  ]);
  for (const some of chunksOf([...paths], READS_AT_ONCE)) {
    const reads = some.map(async (path) =>
      JSON.parse((await transport.send({ method: "GET", path })).body),
    );
    await Promise.all(reads);
  }
}

const [began, cpuBefore] = [performance.now(), process.cpuUsage()];
const read =
  way === "bare" ? await bare() : await createServicesReader()(http, { groups, now: new Date() });
const { user, system } = process.cpuUsage(cpuBefore);
console.log(
  JSON.stringify({
    seconds: (performance.now() - began) / 1_000,
    cpuSeconds: (user + system) / 1e6,
    megabytes: Math.round(process.resourceUsage().maxRSS / 1_024),
    rows: read?.services.length,
  }),
);
close();
