import { CloudWatchClient, GetMetricDataCommand } from "@aws-sdk/client-cloudwatch";
import { type Config, functionsOf } from "../../core/contracts/config/index.ts";
import { MEGABYTES, memoryOf } from "../../core/contracts/config/size.ts";
import { FUNCTIONS, type FunctionName } from "../../core/contracts/functions.ts";
import { addSeconds, timingsOf } from "../../core/contracts/util/time.ts";
import { openClient } from "../../views/sources/aws.ts";
import { ok, type Result, wrong } from "./finding.ts";

/** Shares of a function's timeout. The note comes before half of it, when the sweep stops reading its sources. */
const SHARES = { note: 0.4, wrong: 0.8 };
/** Long enough for the 95th percentile to leave out the slow invocations after a cold start. */
const PERIOD_SECONDS = 3 * 3_600;

/** Warns of scheduled functions that come close to their timeout. Without alarms, the doctor reads no metric of them. */
export async function checkDurations(config: Config, now: Date): Promise<Result[]> {
  if ("off" in config.alarms) return [];
  const names = functionsOf(config).filter((name) => FUNCTIONS[name].everyMinutes);
  const { MetricDataResults = [] } = await openClient(CloudWatchClient).send(
    new GetMetricDataCommand({
      StartTime: addSeconds(now, -PERIOD_SECONDS),
      EndTime: now,
      MetricDataQueries: names.map((name) => ({
        Id: queryIdOf(name),
        MetricStat: {
          Metric: {
            Namespace: "AWS/Lambda",
            MetricName: "Duration",
            Dimensions: [{ Name: "FunctionName", Value: `${config.name}-${name}` }],
          },
          Period: PERIOD_SECONDS,
          Stat: "p95",
        },
      })),
    }),
  );
  return names.flatMap((name) => {
    const { Values = [] } = MetricDataResults.find(({ Id }) => Id === queryIdOf(name)) ?? {};
    return judge(name, Math.max(0, ...Values) / 1_000, config) ?? [];
  });
}

function queryIdOf(name: FunctionName): string {
  return name.replaceAll("-", "_");
}

function judge(name: FunctionName, seconds: number, config: Config): Result | undefined {
  const limit = timingsOf(name).functionTimeoutSeconds;
  if (seconds < SHARES.note * limit) return undefined;
  const megabytes = memoryOf(name, config);
  const text = `${name} has needed ${Math.round(seconds)} of its ${limit} s in the last hours, with ${megabytes} MB`;
  const fix =
    megabytes < MEGABYTES.max
      ? "if the servers answer quickly, raise functions.memoryMegabytes, which also buys processor time"
      : "if the servers answer quickly, the cluster is too large: see drover docs benchmarks supported-size";
  return (seconds < SHARES.wrong * limit ? ok : wrong)(text, fix);
}
