import { Duration, Fn, RemovalPolicies, RemovalPolicy, Stack, Validations } from "aws-cdk-lib";
import {
  BackupPlan,
  BackupPlanRule,
  type BackupResource,
  BackupVault,
} from "aws-cdk-lib/aws-backup";
import { Schedule } from "aws-cdk-lib/aws-events";
import type { Construct } from "constructs";

/**
 * A lock protects each backup until its own expiry. A backup with less than the minimum retention would fail, and a permanent
 * lock can't be changed, so the minimum is the lowest possible.
 */
const LOCKS = {
  governance: { minRetention: Duration.days(1) },
  compliance: { minRetention: Duration.days(1), changeableFor: Duration.days(3) },
};

/** A vault of AWS Backup that outlives its stack. */
export function addBackupVault(
  scope: Construct,
  id: string,
  prefix: string,
  lock?: keyof typeof LOCKS,
): BackupVault {
  // A vault with backups can't be deleted, so the next stack of this name needs another.
  const stackUuid = Fn.select(2, Fn.split("/", Stack.of(scope).stackId));
  return new BackupVault(scope, id, {
    backupVaultName: `${prefix}-${stackUuid}`,
    removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
    lockConfiguration: lock && LOCKS[lock],
  });
}

interface Backups {
  readonly planName: string;
  readonly vault: BackupVault;
  readonly retentionDays: number;
  readonly volumes: BackupResource;
  /** A divisor of 24. @default 24 */
  readonly everyHours?: number;
  readonly copyVaultArn?: string | undefined;
}

/** UTC. */
const DAILY_HOUR = 5;

/** Has AWS Backup take snapshots of some EBS volumes on a schedule. */
export function addBackups(
  scope: Construct,
  { planName, vault, retentionDays, volumes, everyHours = 24, copyVaultArn }: Backups,
): void {
  const isDaily = everyHours === 24;
  const hour = isDaily ? `${DAILY_HOUR}` : `${DAILY_HOUR % everyHours}/${everyHours}`;
  const deleteAfter = Duration.days(retentionDays);
  const destinationBackupVault =
    copyVaultArn && BackupVault.fromBackupVaultArn(scope, "Copies", copyVaultArn);
  const rule = new BackupPlanRule({
    ruleName: isDaily ? "daily" : "hourly",
    scheduleExpression: Schedule.cron({ hour, minute: "0" }),
    // The shortest that AWS allows. The default is eight hours.
    startWindow: Duration.hours(1),
    deleteAfter,
    copyActions: destinationBackupVault ? [{ destinationBackupVault, deleteAfter }] : undefined,
  });
  const plan = new BackupPlan(scope, "Plan", {
    backupPlanName: planName,
    backupVault: vault,
    backupPlanRules: [rule],
  });
  const selection = plan.addSelection("Volumes", { resources: [volumes] });
  // AWS Backup deletes an expired backup with the role that has made it.
  RemovalPolicies.of(selection).retainOnUpdateOrDelete({
    applyToResourceTypes: ["AWS::IAM::Role"],
  });
  Validations.of(selection).acknowledge({
    id: "AwsSolutions::AwsSolutions-IAM4[Policy::arn:<AWS::Partition>:iam::aws:policy/service-role/AWSBackupServiceRolePolicyForBackup]",
    reason: "Only AWS Backup can assume the role, and it can't restore.",
  });
}
