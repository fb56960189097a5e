import { readFileSync, writeFileSync } from "node:fs";
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { PutCommand } from "@aws-sdk/lib-dynamodb";
import { expect, onTestFinished, vi } from "vitest";
import { createDocumentClient } from "../../core/clients/aws/dynamodb.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { functionsOf } from "../../core/contracts/config/index.ts";
import { runIdOf } from "../../core/contracts/events/runbooks.ts";
import { ENVIRONMENT } from "../../core/contracts/names.ts";
import { RUNS_PARTITION } from "../../core/contracts/stored/table.ts";
import { createNotificationTopic } from "../../local/aws/sns.ts";
import { MemoryTable } from "../../local/aws/table.ts";
import { VirtualClock } from "../../local/clock.ts";
import { modelSurroundings } from "../../local/in-process.ts";
import { DROVER_NOMAD_TOKEN } from "../../local/nomad/access.ts";
import { startServerFunctions } from "../../local/servers/deployment.ts";
import { SlackModel } from "../../local/slack.ts";
import { LOCAL_BUS } from "../../local/stack/stack.ts";
import { existingClusterOn } from "../cli/existing-cluster.ts";
import { drover } from "../cli/in-process.ts";
import { watchAlarms } from "./alarms.ts";
import { AS_FOUND } from "./attached.ts";

/** A team's group with a service, without Drover. */
export async function plainCluster(group = {}) {
  const clock = new VirtualClock();
  const image = { ...AS_FOUND.image, isNamedAfterHost: true, hasProbe: false };
  const clients = { name: "clients", instances: 3, maxSize: 6, hooks: [], image, ...group };
  const world = await existingClusterOn(clock, clients);
  const { aws, nomad } = world.cluster;
  nomad.registerJob({ id: "web", count: clients.instances });
  await clock.advance(30);
  return { ...world, clock, aws, nomad };
}

/** Turns the file of `drover init` into one with the mode act and healing. */
export const withHealing = (file: string) =>
  file.replace(/^mode: observe/m, "mode: act").replace("enabled: false", "enabled: true");

/** Until the sweep trusts Nomad's leader. */
export const SETTLE_SECONDS = 480;

/** That cluster with all functions of the file from `drover init --yes`, which has a mail address. */
export async function observedCluster({ group = {}, edit = (file: string) => file } = {}) {
  const world = await plainCluster(group);
  const { aws, nomad, clock, output, environment } = world;
  const token = world.file("token.txt", nomad.createToken(DROVER_NOMAD_TOKEN));
  await world.init({}, "--yes", "--token-file", token, "--alarm-email", "ops@shop.test");
  writeFileSync(output, edit(readFileSync(output, "utf8")));
  const config = readConfigFile(output);
  createNotificationTopic(aws, config);
  const table = new MemoryTable();
  const models = modelSurroundings(world.cluster, table);
  const { metrics, alarms } = watchAlarms(clock);
  const stop = startServerFunctions(aws, config, {
    surroundings: { ...models, slack: new SlackModel(clock) },
    metrics,
    functions: functionsOf,
  });
  onTestFinished(async () => void (await stop()));
  await clock.advance(SETTLE_SECONDS);
  const linesOf = (id: string) => table.items().filter((item) => item.nodeId === id && item.text);
  /** Runs a command at the models' time, on a copy of the table. */
  async function printed(...args: string[]) {
    const documents = createDocumentClient(
      new DynamoDBClient({ endpoint: environment.AWS_ENDPOINT_URL }),
    );
    for (const Item of table.items())
      await documents.send(new PutCommand({ TableName: environment[ENVIRONMENT.table], Item }));
    vi.setSystemTime(clock.now());
    return drover(args, environment).finally(() => vi.useRealTimers());
  }
  return {
    ...world,
    config,
    table,
    printed,
    history: (id: string): string[] => linesOf(id).map(({ text }) => text),
    turn: (mode: string) => table.put({ pk: "control", sk: "mode", mode }),
    /** Asks for a runbook. @returns the run's record after that time. */
    async run(DetailType, detail, seconds = 300) {
      const Detail = JSON.stringify({ why: "a test", ...detail });
      const [{ EventId }] = aws.eventBridge.putEvents([
        { EventBusName: LOCAL_BUS, Source: "drover.runbook", DetailType, Detail },
      ]);
      await clock.advance(seconds);
      return table.get({ pk: RUNS_PARTITION, sk: runIdOf(detail, EventId) });
    },
    alarms,
    /** What `drover outcomes --since 7d` prints now. */
    async report(...flags: string[]): Promise<string> {
      const run = await printed("outcomes", "--since", "7d", ...flags);
      expect(run).toMatchObject({ code: 0, stderr: "" });
      return run.stdout;
    },
  };
}
