import { spawnSync } from "node:child_process";
import { copyFileSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { Config, parseConfig } from "../../core/contracts/config/index.ts";
import { REPOSITORY, sampleConfig } from "../helpers/samples.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-config-"));

/** Runs the app as the CDK CLI does, with no credentials at hand. */
function runApp(context: Record<string, string>) {
  const { PATH } = process.env;
  return spawnSync(process.execPath, ["bin/app.ts"], {
    cwd: REPOSITORY,
    encoding: "utf8",
    env: {
      PATH,
      CDK_OUTDIR: mkdtempSync(join(tmpdir(), "drover-cdk-")),
      CDK_CONTEXT_JSON: JSON.stringify(context),
    },
  });
}

function change(pattern: RegExp, replacement: string): string {
  const text = readFileSync(join(REPOSITORY, "examples/attach.yaml"), "utf8");
  const path = join(folder, "drover.yaml");
  writeFileSync(path, text.replace(pattern, replacement));
  return path;
}

it.each(["attach", "drover"])("a copy of examples/%s.yaml works anywhere", (name) => {
  const copy = join(folder, "copy.yaml");
  copyFileSync(join(REPOSITORY, `examples/${name}.yaml`), copy);
  expect(readConfigFile(copy).name).toBe("drover");
});

it("a CA certificate named by its file is in the configuration", () => {
  const ca = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";
  const path = change(/(nomad:\n)/, "$1  tls: { caFile: ca.pem }\n");
  expect(() => readConfigFile(path)).toThrow(`nomad.tls.caFile: can't read ${folder}/ca.pem`);
  writeFileSync(join(folder, "ca.pem"), ca);
  expect(readConfigFile(path).nomad.tls).toEqual({ ca });
});

describe("the app", () => {
  it("says what to pass when there is no configuration", () => {
    const { status, stderr } = runApp({});
    expect(status).toBe(1);
    expect(stderr).toContain("pass its path with -c config=PATH");
    expect(stderr).toContain("examples/");
  });

  it("names the field that is wrong, without a stack trace", () => {
    const { status, stderr } = runApp({ config: change(/account: .*/, "account: 12") });
    expect(status).toBe(1);
    expect(stderr).toMatch(/^ {2}account: /m);
    expect(stderr).not.toMatch(/^\s+at /m);
  });
});

const { functions, vpc, ...rest } = sampleConfig();
const threeSubnets = { ...vpc, privateSubnetIds: ["subnet-1", "subnet-2", "subnet-3"] };
it.each([
  [
    "a number of days that CloudWatch Logs does not know",
    { functions: { ...functions, logRetentionDays: 31 }, vpc },
    /functions\.logRetentionDays: .* 30, /,
  ],
  [
    "subnets that don't match the zones",
    { functions, vpc: threeSubnets },
    /vpc\.privateSubnetIds: must have the same number of subnets/,
  ],
])("refuses at once what AWS would refuse later: %s", (_, change, message) => {
  expect(() => parseConfig({ ...rest, ...change }, "it")).toThrow(message);
});

it("the full sample shows every field", () => {
  const text = readFileSync(join(REPOSITORY, "examples/drover.yaml"), "utf8");
  // The settings that would fail a deployment in most accounts stand in comments.
  const commented = [...text.matchAll(/^# (\w+): (\S+)$/gm)].map((match) => match.slice(1));
  const sample = { ...Object.fromEntries(commented), ...sampleConfig() };
  // The sample is about the functions beside an existing cluster. production.yaml shows the other two sections.
  const { cluster: _new, platform: _services, ...fields } = Config.shape;
  for (const [field, schema] of Object.entries(fields)) {
    expect(sample, field).toHaveProperty(field);
    expect(schema.safeParse(sample[field as keyof typeof sample]).success, field).toBe(true);
  }
  for (const name of fieldNames(sample)) expect(text).toMatch(new RegExp(`\\b${name}:`));
});

function fieldNames(value: unknown): string[] {
  if (Array.isArray(value)) return value.flatMap(fieldNames);
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([name, inner]) => [name, ...fieldNames(inner)]);
}
