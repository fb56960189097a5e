import { randomUUID } from "node:crypto";
import { DynamoDB } from "@aws-sdk/client-dynamodb";
import { Lambda } from "@aws-sdk/client-lambda";
import { SQS } from "@aws-sdk/client-sqs";
import { DynamoDBDocument } from "@aws-sdk/lib-dynamodb";
import { expect } from "vitest";
import { RUNS_PARTITION, SWEEP_ITEM } from "../../../core/contracts/stored/table.ts";
import { eventually } from "../../helpers/wait.ts";
import { oneOfEachForm } from "../../upgrade/written-items.ts";
import { ACCOUNT, REGION } from "../machinery/processes.ts";

const documents = () => DynamoDBDocument.from(new DynamoDB({}));

/**
 * Stores one item of each form under a key with a suffix, where `drover doctor` reads it and no function overwrites it.
 * @returns the largest unfinished form of each item, or else its largest. These are also stored under their own keys.
 */
export async function storeItems(TableName: string, written: object[]) {
  // The models' clock is in the past: the items would expire, and the sweep and run-runbook would resume their work.
  const tomorrow = new Date(Date.now() + 86_400_000);
  const forms = oneOfEachForm(written).map(({ nextTickAt: _, ...item }) => ({
    ...item,
    ...(item.expiresAt && { expiresAt: Math.floor(tomorrow.getTime() / 1_000) }),
    ...(item.pk === RUNS_PARTITION &&
      !item.finished && { tick: { id: randomUUID(), ...item.tick, at: tomorrow.toISOString() } }),
  }));
  const copies = forms.map(({ work: _, ...item }) => ({
    ...item,
    pk: `${item.pk}#${randomUUID()}`,
  }));
  const sizeOf = (item) => JSON.stringify(item).length;
  forms.sort((a, b) => Number(!a.finished) - Number(!b.finished) || sizeOf(a) - sizeOf(b));
  const items = [...new Map(forms.map((item) => [`${item.pk} ${item.sk}`, item])).values()];
  const table = documents();
  for (const Item of [...copies, ...items]) await table.put({ TableName, Item });
  return items;
}

/** Checks that a release's commands read the whole table, and print the items of `storeItems` with their stored values. */
export async function expectItemsRead({ drover }, items): Promise<void> {
  expect(await checkItems(drover)).toEqual([
    { about: "stored items", state: "ok", text: expect.any(String) },
  ]);
  const operations = items.filter(({ nodeId, work }) => nodeId && work);
  expectPrinted(
    operations,
    JSON.parse(await drover("status --json")),
    "nodeId",
    "intents",
    "progress",
  );
  const runs = items.filter(({ pk, asked }) => pk === RUNS_PARTITION && !asked.dryRun);
  expectPrinted(runs, JSON.parse(await drover("runs --json")), "id", "runbook", "asked");

  const { pk, nodeId } = items.findLast((item) => item.pk.startsWith("node#") && item.text);
  const journal = items.filter((item) => item.pk === pk && item.text);
  const lines = (await drover(`history ${nodeId} --json`)).trim().split("\n");
  expectPrinted(
    journal,
    lines.map((line) => JSON.parse(line)),
    "text",
    "at",
  );
}

/** A release omits the fields that it does not know. */
function expectPrinted(stored, printed, key: string, ...required: string[]): void {
  expect(stored).not.toEqual([]);
  for (const item of stored) {
    const found = printed.find((each) => each[key] === item[key]);
    expect(found, item[key]).toBeDefined();
    // A run stores only a placeholder for a node's `successor`, which is derived when printing.
    for (const [index, node] of (found.nodes ?? []).entries()) {
      const stored = item.nodes[index].successor;
      if (!stored || stored.state === "not-needed") delete node.successor;
    }
    expect(item).toMatchObject(found);
    expect(Object.keys(found)).toEqual(expect.arrayContaining(required));
  }
}

/** The doctor skips unknown kinds of items. This shows that it does not skip a key with a suffix. */
export async function expectDamageNamed({ drover }, TableName: string): Promise<void> {
  const Key = { ...SWEEP_ITEM, pk: `${SWEEP_ITEM.pk}#damaged` };
  await documents().put({ TableName, Item: { ...Key, report: "damaged" } });
  expect(await checkItems(drover)).toMatchObject([
    { state: "wrong", text: expect.stringContaining(Key.pk) },
  ]);
  await documents().delete({ TableName, Key });
}

async function checkItems(drover) {
  // The cluster has no machines, so other lines are wrong.
  const findings = JSON.parse(await drover("doctor --json", [1]));
  return findings.filter(({ about }) => about === "stored items");
}

/** Starts the deployed sweep, and waits until that release has rewritten the sweep's item. @returns the sweep's report. */
export async function sweepAs({ version }, TableName: string) {
  const time = new Date().toISOString();
  await trigger("sweep");
  const table = documents();
  async function readReport() {
    const { Item } = await table.get({ TableName, Key: SWEEP_ITEM });
    expect(Item.report.at >= time && Item.report.release).toBe(version);
    return Item.report;
  }
  return eventually(readReport, { everySeconds: 1 });
}

/** Starts a deployed function ahead of its schedule. */
export async function trigger(name: string): Promise<void> {
  const { EventSourceMappings } = await new Lambda({}).listEventSourceMappings({
    FunctionName: `shop-${name}`,
  });
  const sqs = new SQS({});
  const { QueueUrl } = await sqs.getQueueUrl({
    QueueName: EventSourceMappings[0].EventSourceArn.split(":").at(-1),
  });
  const event = {
    version: "0",
    id: randomUUID(),
    source: "aws.events",
    "detail-type": "Scheduled Event",
    account: ACCOUNT,
    region: REGION,
    time: new Date(),
    resources: [],
    detail: {},
  };
  await sqs.sendMessage({ QueueUrl, MessageBody: JSON.stringify(event) });
}
