import { readFileSync, statSync } from "node:fs";
import { join } from "node:path";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient, PutCommand } from "@aws-sdk/lib-dynamodb";
import { expect, it, vi } from "vitest";
import { connectTable } from "../../../cli/deployment.ts";
import { createNodeTable } from "../../../local/aws/dynamodb.ts";
import { EXAMPLE, startDrills } from "./world.ts";

const SECRETS = {
  uuid: "6f1c2a9e-41d7-4b0a-9c55-0d3e8b7a21f4",
  vault: "hvs.CAESIPlantedPlantedPlanted",
  inUrl: "planted-in-a-url",
  afterColon: "planted-after-a-colon",
  ofTheShell: "planted-in-the-shell",
  inMeta: "planted-in-meta",
  inEnvironment: "planted-in-the-environment",
  inComment: "planted-in-a-comment",
  inVariable: "planted-in-a-variable",
};
const LEAK = `${SECRETS.uuid} ${SECRETS.vault} postgres://app:${SECRETS.inUrl}@db password: ${SECRETS.afterColon} ${SECRETS.ofTheShell}`;

it("a report has the drills' results, and one without a drill has the histories and no planted secret", async () => {
  const file = `${EXAMPLE.replace("maxSize: 4", `$& # ${SECRETS.inComment}\n      meta: { licence: ${SECRETS.inMeta} }`)}
functions: { environment: { OTLP_HEADERS: team=${SECRETS.inEnvironment} } }
platform: { metrics: {}, variables: { prometheus: { image: ${SECRETS.inVariable} } } }`;
  const { world, drill, folder, environment } = await startDrills(file);
  const [first, second] = ["first.json", "second.json"].map((name) => join(folder, name));
  const { code, findings, ended } = await drill("scale-in", "--yes", "--report", first);
  expect([code, JSON.parse(readFileSync(first, "utf8")).drills]).toEqual([0, findings]);

  world.ask("Drain Nodes", { nodes: [world.serving()[0]], for: "1h" });
  await world.clock.advance(60);
  // The table in memory has no scans. Its copy gets the secrets past the functions' own redaction.
  vi.mocked(DynamoDBDocumentClient.prototype.send).mockRestore();
  const { table: TableName, documents } = connectTable();
  await createNodeTable(new DynamoDBClient(), TableName);
  const plant = (key, value) => (["text", "why"].includes(key) ? `${value} LEAK ${LEAK}` : value);
  for (const item of world.table.items())
    await documents.send(
      new PutCommand({ TableName, Item: JSON.parse(JSON.stringify(item, plant)) }),
    );
  environment.VAULT_TOKEN = SECRETS.ofTheShell;

  expect(await drill("--report", second)).toMatchObject({ code: 0, ended: [], left: [] });
  const text = readFileSync(second, "utf8");
  const report = JSON.parse(text);
  expect(report).toMatchObject({
    versions: { drover: expect.stringMatching(/^\d/) },
    configuration: { name: "drill" },
    drills: [],
  });
  expect(report.doctor).toContainEqual(
    expect.objectContaining({ about: "deployment", state: "ok" }),
  );
  expect(report.histories[ended[0]].join()).toContain("completed hook drover-terminate");
  for (const part of ["status", "inProgress", "outcomes", "runs", "histories"])
    expect(JSON.stringify(report[part]), part).toContain("LEAK");
  const secrets = [
    ...Object.values(SECRETS),
    environment.NOMAD_TOKEN,
    environment.CONSUL_HTTP_TOKEN,
  ];
  expect(secrets.filter((secret) => text.includes(secret.slice(0, 12)))).toEqual([]);
  expect(statSync(second).mode & 0o077).toBe(0);
});

it("a report is written after a refusal, and names what could not be read", async () => {
  const { world, drill, folder } = await startDrills();
  world.aws.faults.deny("dynamodb:Query");
  const path = join(folder, "report.json");
  expect(await drill("scale-in", "--yes", "--report", path)).toMatchObject({ code: 2, ended: [] });
  expect(JSON.parse(readFileSync(path, "utf8"))).toMatchObject({
    runs: { error: expect.stringContaining("dynamodb:Query") },
    doctor: expect.any(Array),
  });
});
