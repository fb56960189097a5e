import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { DynamoDBDocumentClient, PutCommand } from "@aws-sdk/lib-dynamodb";
import { afterAll, expect, it } from "vitest";
import { toNodeItem } from "../../core/clients/aws/records.ts";
import { ID, OTHER, record, startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

const { environment, remember, stop } = await startCliWorld();
afterAll(stop);
const table = DynamoDBDocumentClient.from(
  new DynamoDBClient({ endpoint: environment.AWS_ENDPOINT_URL }),
);
const put = (Item: object) =>
  table.send(new PutCommand({ TableName: environment.DROVER_TABLE, Item }));
await remember(record());
await put({ ...toNodeItem(record(undefined, { nodeId: OTHER })), flow: "new", format: 99 });
await put({ pk: "control", sk: "mode", mode: "paused" });
await put({ pk: "of-a-newer-version", sk: "record" });

const NEWER = `the item node#${OTHER} / record can't be read (a newer Drover wrote it, in format 99): flow:`;

it("drover status lists the other nodes, and names what it left out", async () => {
  const { code, stdout, stderr } = await drover(["status", "--json"], environment);
  expect([code, JSON.parse(stdout)]).toMatchObject([0, [{ nodeId: ID }]]);
  expect(stderr).toContain(NEWER);
});

it("drover doctor names each item that can't be read", async () => {
  const { stdout } = await drover(
    ["doctor", "--json", "--config", "examples/attach.yaml"],
    environment,
  );
  const found = JSON.parse(stdout).filter(({ about }) => about === "stored items");
  expect(found.map(({ state, text }) => `${state} ${text}`).sort()).toEqual([
    expect.stringContaining("wrong the item control / mode can't be read: mode:"),
    expect.stringContaining(`wrong ${NEWER}`),
  ]);
});
