import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { parse } from "yaml";
import { readStacks } from "../../../cli/deploy/assembly.ts";
import { summarize } from "../../../cli/deploy/summary.ts";
import { checkWritten } from "../../../core/contracts/config/file.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { synthesize } from "./sample-stack.ts";

/** What `drover deploy --dry-run` prints for small.yaml with a section `platform`. */
async function summaryWith(platform: object) {
  const small = parse(readFileSync(join(REPOSITORY, "examples/small.yaml"), "utf8"));
  const config = checkWritten({ ...small, platform }, "small.yaml", ".");
  const { assembly } = await synthesize(config);
  const text = summarize(readStacks(assembly.directory, config), config);
  return { text, dollars: Number(/about \$(\d+) a month/.exec(text)?.[1]) };
}

describe("the estimate of the platform's parts", () => {
  it("has $0.05 an hour for a site's VPN, and next to nothing for a site with its own link", async () => {
    const site = { name: "berlin", cidr: "192.168.10.0/24" };
    const ownLink = await summaryWith({ sites: [site] });
    const vpn = await summaryWith({ sites: [{ ...site, vpn: "203.0.113.7" }] });
    expect(ownLink.dollars).toBeGreaterThan(110);
    expect(ownLink.dollars).toBeLessThan(125);
    expect(ownLink.text).not.toMatch(/VPN|Grafana/);
    // $36.50, between two rounded totals.
    expect(vpn.dollars - ownLink.dollars).toBeOneOf([36, 37]);
    expect(vpn.text).toMatch(/network: .*VPN connections \(1\)/);
  });

  it("names managed Grafana as not included", async () => {
    const { text } = await summaryWith({ metrics: { storage: "managed", grafana: "managed" } });
    expect(text).toMatch(/Not included: .*managed Prometheus, managed Grafana/);
  });
});
