import { hash } from "node:crypto";
import { type AutoScalingClient, SetDesiredCapacityCommand } from "@aws-sdk/client-auto-scaling";
import {
  type DynamoDBDocumentClient,
  QueryCommand,
  type QueryCommandInput,
} from "@aws-sdk/lib-dynamodb";
import { hasWeights, listGroups, readScalingGroup } from "../../clients/aws/auto-scaling.ts";
import { createCapacityRecord } from "../../clients/aws/capacity.ts";
import { createLines, type JournalOptions, readNodeRecords } from "../../clients/aws/records.ts";
import { sdkCall } from "../../clients/aws/sdk.ts";
import { CAPACITY_ITEM } from "../../contracts/capacity.ts";
import { encode } from "../../contracts/codec.ts";
import type { Raw } from "../../contracts/formats.ts";
import { NodeItem } from "../../contracts/node-item.ts";
import { RunItem } from "../../contracts/run-item.ts";
import { LineItem, RUNS_PARTITION, TABLE, UNFINISHED_PARTITIONS } from "../../contracts/table.ts";
import { allReadable } from "../../engine/stored.ts";
import type { Groups, ScalePorts } from "../ports.ts";

/** The sizes of Auto Scaling groups. */
export function createGroups(client: AutoScalingClient): Groups {
  return {
    read: async (names) =>
      (await listGroups(client, names)).map((group) => {
        const { LaunchTemplate, LaunchConfigurationName, MixedInstancesPolicy } = group;
        const launch = [LaunchTemplate, LaunchConfigurationName, MixedInstancesPolicy];
        return {
          ...readScalingGroup(group),
          maxSize: group.MaxSize ?? 0,
          zones: group.AvailabilityZones ?? [],
          launch: hash("sha1", JSON.stringify(launch)),
          hasWeights: hasWeights(group),
        };
      }),
    async setSize(AutoScalingGroupName, DesiredCapacity) {
      const command = new SetDesiredCapacityCommand({ AutoScalingGroupName, DesiredCapacity });
      await sdkCall("auto-scaling", "autoscaling:SetDesiredCapacity", () => client.send(command));
    },
  };
}

/** The record and the journal of scale-pools, and what it reads of other work. */
export function createTablePorts(
  client: DynamoDBDocumentClient,
  options: JournalOptions,
): Pick<ScalePorts, "record" | "journal" | "workOn" | "rolling"> {
  const { table } = options;

  async function query(key: string, value: string, IndexName?: string): Promise<Raw[]> {
    const items: Raw[] = [];
    let from: QueryCommandInput["ExclusiveStartKey"];
    do {
      const command = new QueryCommand({
        TableName: table,
        IndexName,
        KeyConditionExpression: "#key = :value",
        ExpressionAttributeNames: { "#key": key },
        ExpressionAttributeValues: { ":value": value },
        ExclusiveStartKey: from,
      });
      const page = await sdkCall("dynamodb", "dynamodb:Query", () => client.send(command));
      items.push(...(page.Items ?? []));
      from = page.LastEvaluatedKey;
    } while (from);
    return items;
  }

  return {
    record: createCapacityRecord(client, table),
    journal: createLines<LineItem>(client, options, (line) => ({
      ...encode(LineItem, line),
      [TABLE.partitionKey]: CAPACITY_ITEM.pk,
    })),
    async workOn(ids) {
      const { unfinishedPartitionKey, overdueIndex } = TABLE;
      const items = await Promise.all(
        UNFINISHED_PARTITIONS.map((each) => query(unfinishedPartitionKey, each, overdueIndex)),
      );
      const open = allReadable(Indexed, items.flat()).map(({ nodeId }) => nodeId);
      const ours = [...new Set(open)].filter((id) => ids.has(id));
      const records = [...(await readNodeRecords(client, table, ours)).values()];
      return records.filter((each) => each !== "unreadable").filter(({ finished }) => !finished);
    },
    async rolling() {
      const runs = allReadable(RunItem, await query(TABLE.partitionKey, RUNS_PARTITION));
      const rolls = runs.filter(
        ({ runbook, finished, stopped }) => runbook === "Roll Group" && !finished && !stopped,
      );
      return new Set(rolls.map(({ asked }) => asked?.group));
    },
  };
}

const Indexed = NodeItem.pick({ nodeId: true });
