import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, expect, it } from "vitest";
import { parse } from "yaml";
import { asWritten, compareFields } from "../../cli/plan/fields.ts";
import { readConfigFile, readEarlierConfigFile } from "../../core/contracts/config/file.ts";
import {
  extractMetricsFiles,
  withMetricsDigests,
} from "../../core/contracts/config/metrics-files.ts";

const RULES = "groups:\n  - name: shop\n    rules: [{alert: NoOrders, expr: orders == 0}]\n";
const dashboardOf = (kilobytes: number) => JSON.stringify({ title: "x".repeat(kilobytes * 1_024) });
const folder = mkdtempSync(join(tmpdir(), "drover-metrics-"));
afterAll(() => rmSync(folder, { recursive: true }));

function write(name: string, text: string): string {
  const path = join(folder, name);
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
  return path;
}

/** The production example, with these files in one field. A file without a text is missing. */
function fileWith(field: string, files: Record<string, string | undefined>): string {
  const written = parse(readFileSync("examples/production.yaml", "utf8"));
  written.platform.metrics[field] = Object.keys(files);
  for (const [name, text] of Object.entries(files)) if (text !== undefined) write(name, text);
  return write("drover.yaml", JSON.stringify(written));
}

it("reads a file beside the configuration as Windows saves it, under a name that is safe in a shell", () => {
  const name = "own/$(my) alerts.yaml";
  const file = fileWith("ruleFiles", { [name]: `\ufeff${RULES.replaceAll("\n", "\r\n")}` });
  expect(readConfigFile(file).platform.metrics.rules).toEqual({ "__my__alerts.yaml": RULES });
  expect(readEarlierConfigFile(file)).toEqual({ config: readConfigFile(file), namedFiles: [name] });
});

it.each([
  [/can't read .*missing.yaml/, "ruleFiles", { "missing.yaml": undefined }],
  [/a.yaml is neither YAML nor JSON/, "ruleFiles", { "a.yaml": "groups: [" }],
  [/a.yaml is not a rule file/, "ruleFiles", { "a.yaml": "- alert: NoOrders" }],
  [/own.a.yaml has the name of another/, "ruleFiles", { "a.yaml": RULES, "own/a.yaml": RULES }],
  [/a.json is not JSON/, "dashboardFiles", { "a.json": '{"title": "Shop",}' }],
  [/a.json is not a dashboard/, "dashboardFiles", { "a.json": '{"dashboard": {}}' }],
  [/a.yaml is larger than 256 KB/, "ruleFiles", { "a.yaml": RULES.padEnd(257 * 1_024) }],
  [/a.json is larger than 2048 KB/, "dashboardFiles", { "a.json": dashboardOf(2_048) }],
  [
    /a.json brings the dashboards to more than 512 KB/,
    "dashboardFiles",
    { "a.json": dashboardOf(512) },
  ],
  [
    /a.json is nested more than 100 levels deep/,
    "dashboardFiles",
    { "a.json": `{"title": "Shop", "panels": ${"[".repeat(100_000)}${"]".repeat(100_000)}}` },
  ],
  [
    /c brings the dashboards to more/,
    "dashboardFiles",
    { a: dashboardOf(200), b: dashboardOf(200), c: dashboardOf(200) },
  ],
])("refuses: %s", (error, field, files) => {
  expect(() => readConfigFile(fileWith(field, files))).toThrow(error);
});

it("accepts a dashboard that is larger than Node Exporter Full, and deploys it without its indentation", () => {
  const steps = [{ color: "green" }, { color: "red", value: 80 }];
  const panels = Array.from({ length: 1_200 }, (_, n) => ({
    title: `Chart  ${n}`,
    fieldConfig: { defaults: { thresholds: { steps } } },
    targets: [{ expr: `rate(\n  shop_${n}_total[5m])`, legendFormat: "{{job}}" }],
  }));
  const exported = JSON.stringify({ title: "Hosts", panels }, null, 2);
  expect(exported.length).toBeGreaterThan(512 * 1_024);

  const { metrics } = readConfigFile(
    fileWith("dashboardFiles", { "hosts.json": exported }),
  ).platform;
  expect(JSON.parse(metrics.dashboards["hosts.json"])).toEqual({ title: "Hosts", panels });
});

it.each(globSync("jobs/grafana/*.json"))("refuses a copy of %s with the same uid", (path) => {
  const file = fileWith("dashboardFiles", { "copy.json": readFileSync(path, "utf8") });
  expect(() => readConfigFile(file)).toThrow('copy.json needs another "uid"');
});

it("the plan notices an edit against the deployed digests, and prints no text", () => {
  const read = (text: string) => readConfigFile(fileWith("ruleFiles", { "a.yaml": text }));
  const before = withMetricsDigests(read(RULES));
  const changesTo = (text: string) => compareFields({ before, after: read(text), facts: {} });
  expect(changesTo(RULES)).toEqual([]);
  const changes = changesTo(RULES.replace("== 0", "< 5"));
  expect(changes).toMatchObject([{ path: "platform.metrics.rules", verdict: "safe" }]);
  expect(JSON.stringify(changes)).not.toContain("NoOrders");
});

it("an intermediate configuration keeps dashboards that exceed a configuration file's size", () => {
  const config = readConfigFile(
    fileWith("dashboardFiles", { a: dashboardOf(200), b: dashboardOf(200) }),
  );
  const file = write(
    "transition.json",
    JSON.stringify(extractMetricsFiles(asWritten(config), write)),
  );
  expect(readConfigFile(file).platform).toEqual(config.platform);
});
