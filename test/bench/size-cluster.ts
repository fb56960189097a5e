import { parse } from "yaml";
import type { HttpResponse, Transport } from "../../core/clients/http/transport.ts";
import { introductionsPath, nomadDatacenter } from "../../core/contracts/config/cluster.ts";
import { machineHooksOf } from "../../core/contracts/config/hooks.ts";
import { certificatePaths } from "../../core/contracts/stored/certificates.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import type { Clock } from "../../core/engine/ports/index.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { startServerFunctions } from "../../local/servers/deployment.ts";
import { SHIPPED } from "../helpers/whole-cluster.ts";
import { SeasonCluster } from "../simulation/season/cluster.ts";
import { ATTRIBUTES, UNREAD } from "./services-answers.ts";

/** The replicas of the four jobs that there are for each node. */
const COUNTS = [1, 2, 3, 9];
export const NODE_RESOURCES = { cpu: 2_000, memoryMb: 6_000, diskMb: 60_000 };

/** production.yaml with one pool at its maximum size, whose nodes have joined long ago and by default are three quarters full. */
export async function clusterOf(nodes: number, counts: readonly number[] = COUNTS) {
  const written = parse(SHIPPED.production());
  written.cluster.pools = [{ ...written.cluster.pools[0], maxSize: nodes }];
  written.platform.ingress.pool = "default";
  const world = new SeasonCluster(written);
  const { aws, clock, config, nomad, servers } = world;
  const models = modelSurroundings(world, world.table);
  const surroundings = {
    ...models,
    transportTo: (server, address) =>
      servers.transportTo(server, address, models.transportTo(server, address)),
  };
  const stop = startServerFunctions(aws, config, {
    surroundings,
    functions: () => ["issue-certificates", "join-server"],
  });
  await clock.until(() => world.isComplete, 900);
  await stop();

  const ids = world.addGroup({
    ...{ name: config.groups[0].name, zones: world.group.zones },
    ...{ instances: nodes, minSize: 3, maxSize: nodes, hooks: machineHooksOf("clients") },
    image: {
      datacenter: nomadDatacenter(config),
      resources: NODE_RESOURCES,
    },
  });
  const { requests } = certificatePaths(introductionsPath(config.name));
  const value = JSON.stringify({ inUseUntil: addSeconds(clock.now(), 20 * 86_400) });
  for (const id of ids) aws.parameters.put({ name: `${requests}/${id}`, value, type: "String" });
  for (const id of ids)
    Object.assign(aws.ec2.get(id), { launchedAt: addSeconds(clock.now(), -2 * 86_400) });
  await clock.advance(10);
  for (let n = 0; n < counts.length * nodes; n++)
    nomad.registerJob({ id: `service-${n}`, count: counts[n % counts.length], check: true });
  await clock.advance(120);
  return { world, surroundings };
}

/** Gives the model's answers the pages and about the sizes of a real Nomad's. A list is made once while nothing changes. */
export function likeRealNomad(
  clock: Clock,
): (model: Transport, request: Parameters<Transport["send"]>[0]) => Promise<HttpResponse> {
  const lists = new Map<string, { answer: HttpResponse; entries: string[] }>();
  let madeAt = 0;
  return async (model, request) => {
    if (request.method !== "GET" || madeAt !== clock.now().getTime()) lists.clear();
    madeAt = clock.now().getTime();
    const { pathname, searchParams: query } = new URL(request.path, "http://nomad");
    const from = Number(query.get("next_token"));
    const perPage = Number(query.get("per_page"));
    // The model itself cuts a list of the newest.
    if (!query.has("reverse")) for (const name of ["next_token", "per_page"]) query.delete(name);
    const key = `${pathname}?${query}`;
    if (!lists.has(key)) {
      const answer = await model.send({ ...request, path: key });
      if (answer.status !== 200 || request.method !== "GET") return answer;
      const value = JSON.parse(answer.body);
      if (!Array.isArray(value)) return { ...answer, body: padded(value) };
      lists.set(key, { answer: { ...answer, body: "" }, entries: value.map(padded) });
    }
    const { answer, entries } = lists.get(key);
    const to = from + (perPage || entries.length);
    const headers = {
      ...answer.headers,
      ...(to < entries.length && { "x-nomad-nexttoken": `${to}` }),
    };
    return { ...answer, headers, body: `[${entries.slice(from, to)}]` };
  };
}

function padded(value): string {
  if (!value?.ID) return JSON.stringify(value);
  for (const { Events } of Object.values(value.TaskStates ?? {}))
    for (const event of Events) Object.assign(event, UNREAD.event);
  if (value.NodeResources) Object.assign(value.Attributes ?? {}, ATTRIBUTES);
  if (value.FailedTGAllocs) return JSON.stringify({ ...value, ...UNREAD.evaluation });
  const kind = value.Drivers ? "node" : Array.isArray(value.TaskGroups) ? "job" : "allocation";
  return JSON.stringify({ ...value, ...UNREAD[kind] });
}
