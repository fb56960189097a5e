import { RemovalPolicy, Stack } from "aws-cdk-lib";
import { LogGroup } from "aws-cdk-lib/aws-logs";
import { Construct } from "constructs";

/** Each log group has one writer, so that a client can't write into the servers' logs. `file` is a log of export-journal.sh. */
const LOGS = [
  { name: "clients", writer: "client", file: "agents" },
  { name: "servers", writer: "server", file: "agents" },
  { name: "vault-audit", writer: "server", file: "audit" },
] as const;

/** The log groups in which the agents' journals and Vault's audit log outlive their instances. */
export class MachineLogs extends Construct {
  constructor(scope: Construct, deployment: string, retentionDays: number) {
    super(scope, "MachineLogs");
    for (const { name } of LOGS) {
      new LogGroup(this, name, {
        logGroupName: groupOf(deployment, name),
        retention: retentionDays,
        removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
      });
    }
  }
}

/** What the CloudWatch agent of a machine reads, and the ARNs of the streams that it writes. */
export function shipLogs(
  scope: Construct,
  deployment: string,
  machine: "server" | "client",
): { readonly configuration: object; readonly streams: readonly string[] } {
  const { partition, region, account } = Stack.of(scope);
  const files = LOGS.filter(({ writer }) => writer === machine).map(({ name, file }) => ({
    file_path: `/var/log/drover/${file}-*`,
    log_group_name: groupOf(deployment, name),
    log_stream_name: "{instance_id}",
  }));
  const streams = files.map(
    (file) => `arn:${partition}:logs:${region}:${account}:log-group:${file.log_group_name}:*`,
  );
  return {
    configuration: { logs: { logs_collected: { files: { collect_list: files } } } },
    streams,
  };
}

function groupOf(deployment: string, log: string): string {
  return `/drover/${deployment}/${log}`;
}
