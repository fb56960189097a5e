import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient, PutCommand } from "@aws-sdk/lib-dynamodb";
import { afterAll, beforeEach, expect, it } from "vitest";
import { wholeProgram } from "../../cli/program.ts";
import { SWEEP_ITEM } from "../../core/contracts/stored/table.ts";
import { createNodeTable } from "../../local/aws/dynamodb.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";
import { pretendTerminal } from "./terminal.ts";

const world = await startCliWorld();
const { AWS_ENDPOINT_URL: endpoint } = world.environment;
const tableOf = (name) => `${name}-automation-Nodes0A1B2C3D-EXAMPLE`;
const OF_GREEN = { DROVER_TABLE: tableOf("green"), DROVER_BUS: "green" };
const folder = mkdtempSync(join(tmpdir(), "drover-deployment-"));
const example = readFileSync("examples/attach.yaml", "utf8").replace(/^(name|mode):.*\n/gm, "");
const write = (file, name, mode, text = example) =>
  writeFileSync(join(folder, file), `name: ${name}\nmode: ${mode}\n${text}`);
const buses = [];
for (const name of ["blue", "green"]) {
  await createNodeTable(new DynamoDBClient({ endpoint }), tableOf(name));
  world.cluster.aws.eventBridge.createBus(name);
}
world.cluster.aws.eventBridge.onEvent((_event, bus) => buses.push(bus));
await drover(["mode", "pause", "--direct"], { ...world.environment, ...OF_GREEN });

beforeEach(() => {
  const home = process.cwd();
  process.chdir(folder);
  write("drover.yaml", "blue", "observe");
  write("green.yaml", "green", "act");
  buses.length = 0;
  return () => process.chdir(home);
});
afterAll(async () => {
  await world.stop();
  rmSync(folder, { recursive: true });
});

const run = (line, variables = {}) =>
  drover(line.split(" "), { ...world.environment, DROVER_TABLE: undefined, ...variables });
const [BLUE, GREEN] = [/^everything: observe\n$/, /^everything: pause until/];
const ANNOUNCE = "put-event node-announcement --now";

it.each([
  ["drover.yaml", "", {}, "blue"],
  ["drover.yaml, in its Region", "", { AWS_REGION: undefined }, "blue"],
  [
    "drover.yaml and its own variables",
    "",
    { DROVER_TABLE: tableOf("blue"), DROVER_BUS: "blue" },
    "blue",
  ],
  ["the variable's file", "", { DROVER_CONFIG_FILE: "green.yaml" }, "green"],
  ["--config", " --config drover.yaml", { DROVER_CONFIG_FILE: "green.yaml" }, "blue"],
  ["--bus", " --bus green", {}, "green"],
])("reads and changes the deployment of %s", async (_, flags, variables, name) => {
  const { stdout, stderr } = await run(`mode${flags}`, variables);
  expect([stdout, stderr]).toEqual([expect.stringMatching(name === "blue" ? BLUE : GREEN), ""]);
  expect(await run(`${ANNOUNCE}${flags}`, variables)).toMatchObject({ code: 0, stderr: "" });
  expect(buses).toEqual([name]);
});

it.each(Object.entries(OF_GREEN))("without a file %s is enough", async (name, value) => {
  rmSync("drover.yaml");
  expect((await run("mode", { [name]: value })).stdout).toMatch(GREEN);
  await run(ANNOUNCE, { [name]: value });
  expect(buses).toEqual(["green"]);
});

it.each([
  ["mode", {}, "Deployment blue (drover.yaml, eu-central-1)"],
  ["mode --config green.yaml", {}, "Deployment green (green.yaml, eu-central-1)"],
  ["mode --bus green", {}, "Deployment green (bus green)"],
  [
    "mode",
    { NOMAD_ADDR: "http://me:secret@127.0.0.1:4646" },
    "Deployment blue (drover.yaml, eu-central-1), NOMAD_ADDR=http://127.0.0.1:4646",
  ],
])("at a terminal, drover %s with %j names its deployment", async (line, variables, said) => {
  const inScript = await run(line, { NOMAD_ADDR: undefined, ...variables });
  pretendTerminal(40);
  const { stdout, stderr } = await run(line, { NOMAD_ADDR: undefined, ...variables });
  expect([inScript.stderr, stderr, stdout]).toEqual(["", `${said}\n`, inScript.stdout]);
});

it("at a terminal, drover services names the Nomad that its list comes from", async () => {
  pretendTerminal();
  const { stderr } = await run("services");
  expect(stderr.split("\n")[0]).toContain(`NOMAD_ADDR=${world.environment.NOMAD_ADDR}`);
});

const WITH_SCRIPT = readFileSync("examples/small.yaml", "utf8")
  .replace(/^(name|mode):.*\n/gm, "")
  .replace("  servers:\n", "$&    setup: { scriptFile: missing }\n");
const WITH_CA = example.replace("nomad:\n", "$&  tls: { caFile: missing }\n");

it.each([
  ["script", WITH_SCRIPT],
  ["CA", WITH_CA],
])("a missing %s blocks a deployment, but no pause", async (_, text) => {
  write("drover.yaml", "green", "act", text);
  for (const flags of ["", " --config drover.yaml"])
    expect(await run(`mode pause --direct --reason incident${flags}`)).toMatchObject({ code: 0 });
  for (const line of ["plan", "deploy --dry-run", "package"]) {
    expect(await run(line)).toEqual({
      code: 1,
      stdout: "",
      stderr: expect.stringMatching(/can't read \S+missing/),
    });
  }
  expect((await run("doctor --setup-only")).stdout).toMatch(/wrong +configuration: .*can't read/s);
});

const CHANGES = [
  ANNOUNCE,
  "mode act",
  "mode act --direct",
  "run drain-nodes i-0123456789abcdef0 --reason a",
  "rotate token",
  "jobs reset traefik",
  "node add",
  "node remove mi-0123456789abcdef0 --force",
  "restore --replace-servers",
  "verify --disrupt --yes",
  "console --act",
];

it.each(CHANGES)("%s refuses the variables or credentials of another deployment", async (line) => {
  expect(await run(line, OF_GREEN)).toEqual({
    code: 1,
    stdout: "",
    stderr: expect.stringMatching(/nothing was changed: drover.yaml is .* blue .*DROVER_BUS=green/),
  });
  write("drover.yaml", "blue", "act", example.replace('"123456789012"', '"999999999999"'));
  expect((await run(line)).stderr).toContain("credentials are for account 123456789012");
  expect(buses).toEqual([]);
});

it.each([
  [{ DROVER_BUS: "blue", AWS_REGION: "us-east-1" }, "the Region us-east-1"],
  [{ DROVER_TABLE: "drover-test" }, "DROVER_TABLE=drover-test"],
])("%j is another deployment, too", async (variables, text) => {
  expect(await run(ANNOUNCE, variables)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining(text),
  });
});

it.each([
  [`mode pause --table ${tableOf("green")}`, { DROVER_BUS: "blue" }, "different deployments"],
  ["mode pause --direct --bus green", { DROVER_TABLE: tableOf("blue") }, "different deployments"],
  [
    `restore --replace-servers --table ${tableOf("green")}`,
    {},
    "another deployment than drover.yaml",
  ],
  ["mode pause --config drover.yaml --bus green", {}, "another deployment than drover.yaml"],
  ["mode pause --table drover-test", {}, "pass --bus"],
])("%s does not mix two deployments", async (line, variables, text) => {
  expect(await run(line, variables)).toEqual({
    code: 1,
    stdout: "",
    stderr: expect.stringContaining(text),
  });
  expect(buses).toEqual([]);
});

it("verify does not reach for the cluster of another account", async () => {
  const small = readFileSync(join(import.meta.dirname, "../../examples/small.yaml"), "utf8");
  writeFileSync("drover.yaml", small.replaceAll("123456789012", "999999999999"));
  expect((await run("verify", { NOMAD_ADDR: undefined })).stdout).toContain(
    "credentials are for account 123456789012",
  );
});

it("a command that reads says which of the two it shows", async () => {
  expect(await run("mode", OF_GREEN)).toMatchObject({
    stdout: expect.stringMatching(GREEN),
    stderr: expect.stringContaining("Showing the deployment that the environment variables name"),
  });
  expect(await run("mode --config drover.yaml", OF_GREEN)).toMatchObject({
    stdout: expect.stringMatching(BLUE),
    stderr: expect.stringContaining("This uses drover.yaml"),
  });
});

it("a broken file stops only those who rely on it", async () => {
  writeFileSync("drover.yaml", "name: [");
  expect((await run("mode")).stderr).toContain("neither YAML nor JSON");
  expect(await run(ANNOUNCE, OF_GREEN)).toMatchObject({
    code: 0,
    stderr: expect.stringContaining("warning"),
  });
});

it.each(["outcomes", "mode", "mode pause --direct"])("%s knows the file's groups", async (line) => {
  expect(await run(`${line} --group typo`)).toMatchObject({
    code: 1,
    stderr: expect.stringContaining("no group typo, only: nomad-clients"),
  });
});

it("prints the mode in force as JSON, and that of one group", async () => {
  expect(JSON.parse((await run("mode --json")).stdout)).toEqual({ effective: "observe" });
  expect((await run("mode --group nomad-clients")).stdout).toBe("nomad-clients: observe\n");
});

it("a pause says that a handover finishes, if the file has a kept volume", async () => {
  const production = readFileSync(
    new URL("../../examples/production.yaml", import.meta.url),
    "utf8",
  );
  const pause = async () => (await run("mode pause --direct --config green.yaml")).stdout;
  expect(await pause()).not.toContain("kept volume");
  writeFileSync("green.yaml", production.replace(/^name:.*/m, "name: green"));
  expect(await pause()).toContain("still completes the hooks and admits the replacement");
  expect(await pause()).toContain("fails another check waits for the mode act");
});

it("the mode in force is that of the deployed configuration, whatever the file says now", async () => {
  const report = { at: new Date().toISOString(), unread: [], mode: "act" };
  const documents = DynamoDBDocumentClient.from(new DynamoDBClient({ endpoint }));
  await documents.send(
    new PutCommand({ TableName: tableOf("blue"), Item: { ...SWEEP_ITEM, report } }),
  );
  expect((await run("mode")).stdout).toBe("everything: act\n");
});

it("every command that has a deployment takes --config", async () => {
  const leaves = (command) =>
    ["run", "node", "drover"].includes(command.name())
      ? command.commands.flatMap(leaves)
      : [command];
  const without = leaves(await wholeProgram()).filter(
    ({ options }) => !options.some(({ long }) => long === "--config"),
  );
  expect(without.map((command) => command.name())).toEqual(["demo", "docs", "completion"]);
});
