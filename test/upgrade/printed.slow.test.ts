// What --json prints for records that today's code has written. names.slow.test.ts prints the releases' own records.
import { DynamoDBClient } from "@aws-sdk/client-dynamodb";
import { PutCommand } from "@aws-sdk/lib-dynamodb";
import { expect, it, onTestFinished } from "vitest";
import { createDocumentClient } from "../../core/clients/aws/dynamodb.ts";
import { deployVersions, FIRST_VERSIONS } from "../../local/servers/deployment.ts";
import { drover } from "../cli/in-process.ts";
import { startCliWorld } from "../helpers/cli.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

it("the nodes of a roll at the pool's maximum name their healthy replacements, as in 0.8.0", async () => {
  const file = SHIPPED.init()
    .replace(/(min|max)Size: \d+/g, "$1Size: 3")
    .replace(/^ +capacity:.*\n/m, "");
  const world = await WholeCluster.deployed(file);
  const pool = world.pool();
  deployVersions(pool, FIRST_VERSIONS);
  pool.launchTemplate.pinned = pool.launchTemplate.latest;
  world.ask("Roll Group", { group: pool.name, id: "roll", settle: "10s" });
  await world.clock.until(() => world.runs.length > 0, 1_800);

  const { environment, stop } = await startCliWorld();
  onTestFinished(stop);
  const client = new DynamoDBClient({ endpoint: environment.AWS_ENDPOINT_URL });
  const { expiresAt: _, ...Item } = world.table.items().find(({ sk }) => sk === "roll");
  const put = new PutCommand({ TableName: environment.DROVER_TABLE, Item });
  await createDocumentClient(client).send(put);
  const [run] = JSON.parse((await drover(["runs", "--json"], environment)).stdout);
  expect(run.finished.outcome).toBe("done");
  const successors = run.nodes.map(({ successor }) => `${successor.id} ${successor.state}`);
  expect(successors.sort()).toEqual(
    world
      .serving()
      .map((id) => `${id} healthy`)
      .sort(),
  );
  const { stdout } = await drover(["runs", "roll", "--json"], environment);
  expect(JSON.parse(stdout)).toEqual(run);
});
