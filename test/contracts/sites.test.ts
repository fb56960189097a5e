import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { parse } from "yaml";
import { parseWritten } from "../../core/contracts/config/index.ts";
import { siteAgents } from "../../infra/machines/agents.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const WRITTEN = parse(readFileSync(join(REPOSITORY, "test/machines/site.yaml"), "utf8"));

function configWith(site: object, platform = {}) {
  const sites = [{ ...WRITTEN.platform.sites[0], ...site }];
  return parseWritten({ ...WRITTEN, platform: { ...WRITTEN.platform, ...platform, sites } }, "it");
}

it.each([
  [{}, "shop"],
  [{ nodePool: undefined }, "berlin"],
])("the machines of a site with %j join the pool %s, in their own datacenter", (site, nodePool) => {
  const config = configWith(site);
  expect(config.groups.at(-1)?.join).toMatchObject({ nodePool, datacenter: "berlin" });
  const client = { node_pool: nodePool };
  expect(siteAgents(config, config.platform.sites[0])).toMatchObject({
    nomad: { client },
    "nomad-site": { datacenter: "berlin", client },
  });
});

it.each([
  [{ nodePool: "default" }, {}, "would let every job without a node_pool leave AWS"],
  [{ nodePool: "all" }, {}, "must be a node pool in AWS: default, shop"],
  [{}, { metrics: { pool: "shop" } }, "is platform.metrics.pool"],
  [{}, { storage: { pool: "shop" } }, "is platform.storage.pool"],
  [{}, { ingress: { ...WRITTEN.platform.ingress, pool: "shop" } }, "is platform.ingress.pool"],
  [{ name: "eu-central-1" }, {}, "has the datacenter eu-central-1 in AWS, too"],
])("a site with %j is refused beside %j", (site, platform, message) => {
  expect(() => configWith(site, platform)).toThrow(message);
});
