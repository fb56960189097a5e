import * as z from "zod";
import { LogDays } from "./fields.ts";

export const Logs = z.strictObject({
  driver: z
    .enum(["awslogs", "vector"])
    .optional()
    .describe(
      "`awslogs`: Docker's own driver ships the lines, in a cluster that Drover creates. Without it, or with `vector`, [Vector](../tasks/logs.md#with-vector) does.",
    ),
  to: z.enum(["cloudwatch", "s3"]).default("cloudwatch").describe("Where the lines are stored."),
  retentionDays: LogDays.default(30).describe("How long they are kept."),
});

/** What the functions below read of the section `platform`. */
export interface WithLogs {
  readonly logs?: z.infer<typeof Logs> | undefined;
  readonly sites: readonly unknown[];
}

/** Whether Docker ships the logs of the nodes in AWS. */
export function usesAwslogs(platform: WithLogs | undefined): boolean {
  return platform?.logs?.driver === "awslogs";
}

/**
 * Whether Vector runs on any node. Sites run Vector with either driver, because their AWS credentials are in a file that is
 * rotated, and Docker reads that file only once for each container.
 */
export function usesVector(platform: WithLogs | undefined): boolean {
  return Boolean(platform?.logs && (!usesAwslogs(platform) || platform.sites.length > 0));
}

/** The `awslogs` driver needs CloudWatch as its destination, and Nomad clients whose configuration Drover writes. */
export function checkLogs(
  { platform, cluster }: { readonly platform?: WithLogs; readonly cluster?: unknown },
  context: z.RefinementCtx,
): void {
  if (!usesAwslogs(platform)) return;
  const refuse = (message: string): void =>
    context.addIssue({ code: "custom", path: ["platform", "logs", "driver"], message });
  if (platform?.logs?.to === "s3")
    refuse("awslogs can't write to S3: remove either `driver` or `to: s3`");
  if (!cluster) refuse("awslogs needs a cluster that Drover creates: leave it out to use Vector");
}
