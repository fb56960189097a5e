import { DefaultStackSynthesizer, Fn, RemovalPolicy, Stack, Validations } from "aws-cdk-lib";
import {
  ArnPrincipal,
  Effect,
  type IManagedPolicy,
  type IRole,
  PolicyDocument,
  PolicyStatement,
  ServicePrincipal,
  StarPrincipal,
} from "aws-cdk-lib/aws-iam";
import { type IKey, Key } from "aws-cdk-lib/aws-kms";
import type { Function as LambdaFunction } from "aws-cdk-lib/aws-lambda";
import { CfnResourcePolicy, CfnRotationSchedule, CfnSecret } from "aws-cdk-lib/aws-secretsmanager";
import { Construct } from "constructs";
import { ConfigError } from "../../core/contracts/config/index.ts";
import {
  isPublished,
  type PublishedRotation,
  type RotateConfig,
  wrappedOf,
} from "../../core/contracts/config/rotation.ts";
import { mirrorKeyAlias } from "../../core/contracts/names.ts";
import { keyUsedFor, secretArn } from "../permissions/statements.ts";
import { reloadAgents } from "../restart-agents/documents.ts";
import { wrappedPolicy } from "./instance-access.ts";

interface TokenRotationProps {
  readonly rotate: RotateConfig;
  readonly deployment: string;
  /** rotate-tokens and its role. */
  readonly function: LambdaFunction;
  readonly role: IRole;
  /** The roles of Drover's other functions that read a secret. */
  readonly readersOf: (secret: string) => readonly IRole[];
}

/** Everything that rotate-tokens needs for the configured rotations. */
export class TokenRotation extends Construct {
  /** The key of the parameters that rotate-tokens creates, if there are any. */
  readonly mirrorKey?: IKey;
  /** For the role of machines that get wrapped values, if there are any. */
  readonly wrappedPolicy?: IManagedPolicy;
  /** The key of the secrets that the stack creates, if there are any. */
  readonly secretKey?: IKey;

  constructor(scope: Construct, id: string, props: TokenRotationProps) {
    super(scope, id);
    const { rotate, deployment } = props;
    const published = rotate.of.filter(isPublished);
    const made = published.some(({ make }) => make)
      ? new MadeSecrets(this, "Secrets", published, props)
      : undefined;
    if (made) this.secretKey = made.key;
    scheduleRotations(new Construct(this, "Schedules"), published, props.function, made);
    if (published.some(({ reload }) => reload)) {
      reloadAgents(this, deployment, published);
    }
    const paths = wrappedOf(published).map(({ path }) => path);
    if (paths.length === 0 && !published.some(({ parameter }) => parameter)) return;
    // Consumers need kms:Decrypt by their own policies.
    const key = new Key(this, "ParameterKey", {
      alias: mirrorKeyAlias(deployment),
      description: `Parameters that ${deployment}-rotate-tokens makes`,
      enableKeyRotation: true,
      removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
    });
    this.mirrorKey = key;
    if (paths.length === 0) return;
    this.wrappedPolicy = wrappedPolicy(this, paths, key, deployment);
  }
}

/**
 * Lets Secrets Manager start rotations by its own schedule. A schedule names its secret as the configuration does. If
 * that changed, CloudFormation would create another schedule and then delete the former, which leaves the secret with
 * none.
 */
function scheduleRotations(
  scope: Construct,
  published: readonly PublishedRotation[],
  fn: LambdaFunction,
  made: MadeSecrets | undefined,
): void {
  const rotations = published.filter(({ startedBy }) => startedBy === "secrets-manager");
  if (rotations.length === 0) return;
  fn.addPermission("SecretsManager", {
    principal: new ServicePrincipal("secretsmanager.amazonaws.com"),
    sourceAccount: Stack.of(scope).account,
  });
  for (const rotation of rotations) {
    const schedule = new CfnRotationSchedule(scope, rotation.name, {
      secretId: rotation.secret,
      rotationLambdaArn: fn.functionArn,
      rotationRules: rotationRules(rotation),
      // A deployment rotates nothing: Secrets Manager only tests the current value.
      rotateImmediatelyOnUpdate: false,
    });
    // Secrets Manager calls the function while the schedule is created.
    schedule.node.addDependency(fn);
    const secret = made?.node.tryFindChild(rotation.secret);
    if (secret) schedule.node.addDependency(secret);
  }
}

const HOUR = 3_600;
const DAY = 24 * HOUR;
const FEWEST_HOURS = 4;
const MOST_DAYS = 999;

/**
 * When Secrets Manager starts a rotation.
 * @throws {ConfigError} for an interval that it does not support.
 */
function rotationRules({ name, everySeconds, window }: PublishedRotation) {
  if (window) {
    const { cron, hours } = window;
    return { scheduleExpression: cron, ...(hours && { duration: `${hours}h` }) };
  }
  if (everySeconds % DAY === 0 && everySeconds <= MOST_DAYS * DAY) {
    return { scheduleExpression: rate(everySeconds / DAY, "day") };
  }
  const hours = everySeconds / HOUR;
  if (Number.isInteger(hours) && hours >= FEWEST_HOURS && hours < 24) {
    return { scheduleExpression: rate(hours, "hour") };
  }
  throw new ConfigError(
    `rotate.of (${name}).everySeconds: Secrets Manager rotates every ${FEWEST_HOURS} to 23 hours or every ` +
      `1 to ${MOST_DAYS} days, not every ${everySeconds} s; Drover's own schedule does: startedBy: schedule`,
  );
}

function rate(count: number, unit: string): string {
  return `rate(${count} ${unit}${count === 1 ? "" : "s"})`;
}

type MadeSecretsProps = Pick<TokenRotationProps, "deployment" | "role" | "readersOf">;

/**
 * The secrets that the stack creates for some rotations, and their key. The key may be used by whom the account's
 * identity policies allow it, and by the readers of the secrets. Nobody gets a secret's value without the secret's own
 * policy.
 */
class MadeSecrets extends Construct {
  readonly key: Key;

  constructor(
    scope: Construct,
    id: string,
    rotations: readonly PublishedRotation[],
    { deployment, role, readersOf }: MadeSecretsProps,
  ) {
    super(scope, id);
    this.key = new Key(this, "Key", {
      alias: `alias/${deployment}-rotated-secrets`,
      description: `Secrets that ${deployment}-rotate-tokens gives their values`,
      enableKeyRotation: true,
      removalPolicy: RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE,
    });
    const made = rotations.flatMap(({ secret, make }) => {
      if (!make) return [];
      const ours = readersOf(secret).map(({ roleArn }) => roleArn);
      const readers = [...new Set([...make.readers, ...ours])].sort();
      this.#makeSecret(secret, readers, [role.roleArn, ...make.operators]);
      return [{ secret, readers }];
    });
    // One statement for all secrets with the same readers: a key's policy has at most 32,768 characters.
    for (const same of Map.groupBy(made, ({ readers }) => readers.join()).values()) {
      const readers = same[0]?.readers ?? [];
      if (readers.length === 0) continue;
      // By the ARNs that the secrets will have: they refer to the key, so the key can't refer to them.
      const arns = same.map(({ secret }) => secretArn(this, secret));
      const conditions = keyUsedFor(this, "secretsmanager", arns);
      this.key.addToResourcePolicy(letThem(readers, ["kms:Decrypt"], conditions));
    }
  }

  /**
   * Makes a secret without a value, which its first rotation gives it, and the policy that says who may use it. Both
   * stay when the stack is deleted. If their first deployment fails they are deleted, or the next one could not use the
   * name.
   * @param readers ARNs of the roles and users that read it.
   * @param writers ARNs of those that may read it and put another value into it.
   */
  #makeSecret(name: string, readers: readonly string[], writers: readonly string[]): void {
    const scope = new Construct(this, name);
    const secret = new CfnSecret(scope, "Secret", { name, kmsKeyId: this.key.keyArn });
    // CloudFormation reads the value of a secret that it has created. If the policy denied it anything else that it does
    // with the secret, the policy could never be changed again.
    const all = [...writers, ...readers, ...deployingRole(this)];
    const read = ["secretsmanager:DescribeSecret", "secretsmanager:GetSecretValue"];
    const statements = [
      ...(readers.length > 0 ? [letThem(readers, read)] : []),
      denyBut(all, "secretsmanager:GetSecretValue"),
      denyBut(writers, "secretsmanager:PutSecretValue", "secretsmanager:UpdateSecretVersionStage"),
    ];
    const policy = new CfnResourcePolicy(scope, "Policy", {
      secretId: secret.ref,
      resourcePolicy: new PolicyDocument({ statements }),
      blockPublicPolicy: true,
    });
    for (const each of [secret, policy]) {
      each.applyRemovalPolicy(RemovalPolicy.RETAIN_ON_UPDATE_OR_DELETE);
    }
    Validations.of(secret).acknowledge({
      id: "AwsSolutions-SMG4",
      reason: "Drover rotates it, or Secrets Manager by a schedule that names the secret.",
    });
  }
}

function letThem(
  arns: readonly string[],
  actions: string[],
  conditions?: PolicyStatement["conditions"],
): PolicyStatement {
  const principals = arns.map((arn) => new ArnPrincipal(arn));
  const props = { principals, actions, resources: ["*"] };
  return new PolicyStatement({ ...props, ...(conditions && { conditions }) });
}

function denyBut(principals: readonly string[], ...actions: string[]): PolicyStatement {
  return new PolicyStatement({
    effect: Effect.DENY,
    principals: [new StarPrincipal()],
    actions,
    resources: ["*"],
    conditions: { ArnNotEquals: { "aws:PrincipalArn": [...principals] } },
  });
}

/** The role with which CloudFormation deploys this stack, unless it uses the caller's permissions. */
function deployingRole(scope: Construct): string[] {
  const { synthesizer } = Stack.of(scope);
  if (!(synthesizer instanceof DefaultStackSynthesizer)) return [];
  return [Fn.sub(synthesizer.cloudFormationExecutionRoleArn)];
}
