import {
  CreateSecretCommand,
  DescribeSecretCommand,
  GetSecretValueCommand,
  PutSecretValueCommand,
  type Tag,
  UpdateSecretVersionStageCommand,
} from "@aws-sdk/client-secrets-manager";
import { Listeners } from "../listeners.ts";
import { type AwsContext, AwsError, arn } from "./context.ts";
import { type Api, checkBounds, operation } from "./operations.ts";

/** Secrets, their versions and stages. */
export class SecretsManagerModel {
  readonly #context: AwsContext;
  readonly #secrets = new Map<string, Secret>();
  readonly #changes = new Listeners<[Secret]>();
  /** Calls a listener when versions of a secret, or their labels, have changed. */
  readonly onChange = this.#changes.add;

  constructor(context: AwsContext) {
    this.#context = context;
  }

  /**
   * @param value of its first version. @default it has no version yet
   * @param id of that version: the client's request token.
   * @throws {AwsError} ResourceExistsException.
   */
  create(name: string, value?: string, id?: string): Secret {
    const before = this.#secrets.get(name);
    refuseDeleted(before);
    if (before?.versions.some((each) => each.id === id && each.value === value)) return before;
    if (before) {
      const text = `The operation failed because the secret ${name} already exists.`;
      throw new AwsError("ResourceExistsException", text);
    }
    // AWS puts six characters of its own after the name.
    const suffix = this.#context.ids.next().toString(36).padStart(6, "0");
    const secretArn = arn(this.#context, "secretsmanager", `secret:${name}-${suffix}`);
    const secret = { name, arn: secretArn, versions: [] };
    this.#secrets.set(name, secret);
    if (value !== undefined) this.put(name, value, [CURRENT], id);
    return secret;
  }

  /** Deletes a secret for good, without the days in which it could be restored. */
  delete(idOrArn: string): void {
    this.#secrets.delete(this.secret(idOrArn).name);
  }

  /**
   * Gives a version its value. A version that has one keeps it, and with the same value nothing is done.
   * @param id the client's request token.
   * @throws {AwsError} ResourceExistsException, LimitExceededException.
   */
  put(idOrArn: string, value: string, stages = [CURRENT], id?: string): SecretVersion {
    const secret = this.secret(idOrArn);
    refuseDeleted(secret);
    const before = secret.versions.find((each) => each.id === id);
    if (before?.value === value) return before;
    if (before && before.value !== undefined) {
      const text = `You can't use ClientRequestToken ${id} because that value is already in use for a version of secret ${secret.arn}.`;
      throw new AwsError("ResourceExistsException", text);
    }
    const isFirst = secret.versions.length === 0;
    const version = before ?? this.#add(secret, id);
    version.value = value;
    for (const stage of isFirst ? new Set([CURRENT, ...stages]) : stages) {
      label(secret, version, stage);
    }
    this.#changes.tell(secret);
    return version;
  }

  /**
   * What RotateSecret does before it calls the rotation's function: a pending version without a value.
   * @throws {AwsError} InvalidRequestException while the version of another rotation is pending.
   */
  beginRotation(idOrArn: string, id?: string): SecretVersion {
    const secret = this.secret(idOrArn);
    const pending = labelled(secret, PENDING);
    if (pending && !pending.stages.has(CURRENT)) {
      const text = "A previous rotation isn't complete. That rotation will be reattempted.";
      throw new AwsError("InvalidRequestException", text);
    }
    const version = this.#add(secret, id);
    label(secret, version, PENDING);
    this.#changes.tell(secret);
    return version;
  }

  /** The version with a stage or id, or with both. @throws {AwsError} ResourceNotFoundException. */
  get(
    idOrArn: string,
    { stage, versionId }: { stage?: string | undefined; versionId?: string | undefined } = {},
  ): SecretVersion & { readonly value: string } {
    const secret = this.secret(idOrArn);
    const found =
      versionId === undefined
        ? labelled(secret, stage ?? CURRENT)
        : secret.versions.find(({ id }) => id === versionId);
    if (found?.value === undefined) {
      const wanted = versionId ? `VersionId: ${versionId}` : `staging label: ${stage ?? CURRENT}`;
      throw notFound(`Secrets Manager can't find the specified secret value for ${wanted}`);
    }
    if (stage === undefined || found.stages.has(stage)) return { ...found, value: found.value };
    const text = "You provided a VersionStage that is not associated to the provided VersionId.";
    throw new AwsError("InvalidRequestException", text);
  }

  /**
   * Moves a staging label from one version to another, or takes it off.
   * @throws {AwsError} as UpdateSecretVersionStage does.
   */
  moveStage(
    idOrArn: string,
    move: { stage: string; removeFrom?: string | undefined; moveTo?: string | undefined },
  ): void {
    const { stage, removeFrom, moveTo } = move;
    const secret = this.secret(idOrArn);
    const bearer = labelled(secret, stage);
    if (removeFrom === undefined ? bearer && bearer.id !== moveTo : bearer?.id !== removeFrom) {
      throw invalid(
        `${stage} is on version ${bearer?.id}, and RemoveFromVersionId has to name that`,
      );
    }
    const to = secret.versions.find(({ id }) => id === moveTo);
    if (to) label(secret, to, stage);
    else if (stage === CURRENT) throw invalid("AWSCURRENT can only be moved to another version");
    else bearer?.stages.delete(stage);
    this.#changes.tell(secret);
  }

  /** The secret with a name, an ARN, or an ARN without AWS's own six characters. */
  secret(idOrArn: string): Secret {
    for (const secret of this.list()) {
      const { name, arn } = secret;
      if ([name, arn, arn.slice(0, -7)].includes(idOrArn)) return secret;
    }
    throw notFound("Secrets Manager can't find the specified secret.");
  }

  list(): Secret[] {
    return [...this.#secrets.values()];
  }

  has(name: string): boolean {
    return this.#secrets.has(name);
  }

  #add(secret: Secret, id?: string): SecretVersion {
    const { ids, clock } = this.#context;
    const version: SecretVersion = {
      id: id ?? ids.uuid(),
      value: undefined,
      createdAt: clock.now(),
      stages: new Set(),
    };
    secret.versions.push(version);
    return version;
  }
}

function refuseDeleted(secret: Secret | undefined): void {
  if (!secret?.deletedAt) return;
  const text = "You can't perform this operation on the secret because it was marked for deletion.";
  throw new AwsError("InvalidRequestException", text);
}

function notFound(message: string): AwsError {
  return new AwsError("ResourceNotFoundException", message);
}

export const CURRENT = "AWSCURRENT";
const PREVIOUS = "AWSPREVIOUS";
export const PENDING = "AWSPENDING";

/** A version of a secret; one without labels is deprecated, and may be deleted at any time. */
interface SecretVersion {
  readonly id: string;
  /** Undefined as long as a rotation has begun that nobody has given a value. */
  value: string | undefined;
  readonly createdAt: Date;
  /** Its staging labels. */
  readonly stages: Set<string>;
}

export interface Secret {
  readonly name: string;
  readonly arn: string;
  readonly versions: SecretVersion[];
  tags?: readonly Tag[] | undefined;
  /** Set while it is scheduled for deletion. */
  deletedAt?: Date | undefined;
}

/** The version that bears a label. */
function labelled({ versions }: Secret, stage: string): SecretVersion | undefined {
  return versions.find(({ stages }) => stages.has(stage));
}

/** Puts a label on a version: only one bears it, and what was current before becomes the previous one. */
function label(secret: Secret, version: SecretVersion, stage: string): void {
  const before = labelled(secret, stage);
  if (before === version) return;
  before?.stages.delete(stage);
  version.stages.add(stage);
  if (before && stage === CURRENT) label(secret, before, PREVIOUS);
}

function invalid(message: string): AwsError {
  return new AwsError("InvalidParameterException", message);
}

/** Secrets Manager, text secrets. */
export function secretsManagerApi({
  secrets,
  faults,
}: Pick<AwsContext, "faults"> & { readonly secrets: SecretsManagerModel }): Api {
  const head = (id: string) => {
    const { arn, name } = secrets.secret(id);
    return { ARN: arn, Name: name };
  };
  return {
    name: "secretsmanager",
    operations: [
      operation(CreateSecretCommand, ({ Name, SecretString, ClientRequestToken, Tags }) => {
        if (Tags) faults.check("secretsmanager:TagResource");
        const secret = secrets.create(Name, SecretString, ClientRequestToken);
        secret.tags = Tags;
        return { ARN: secret.arn, Name, VersionId: secret.versions[0]?.id };
      }),
      operation(
        GetSecretValueCommand,
        ({ SecretId, VersionStage: stage, VersionId: versionId }) => {
          refuseDeleted(secrets.secret(SecretId));
          const version = secrets.get(SecretId, { stage, versionId });
          const { value: SecretString, createdAt: CreatedDate } = version;
          return { ...head(SecretId), ...described(version), CreatedDate, SecretString };
        },
      ),
      operation(PutSecretValueCommand, (input) => {
        const { SecretId, SecretString = "", ClientRequestToken, VersionStages } = input;
        checkBounds("ClientRequestToken", ClientRequestToken?.length, [32, 64]);
        checkBounds("SecretString", SecretString.length, [0, 65_536]);
        const version = secrets.put(SecretId, SecretString, VersionStages, ClientRequestToken);
        return { ...head(SecretId), ...described(version) };
      }),
      operation(DescribeSecretCommand, ({ SecretId }) => {
        const labelled = secrets.secret(SecretId).versions.filter(({ stages }) => stages.size > 0);
        const VersionIdsToStages = Object.fromEntries(
          labelled.map(({ id, stages }) => [id, [...stages]]),
        );
        return {
          ...head(SecretId),
          VersionIdsToStages,
          DeletedDate: secrets.secret(SecretId).deletedAt,
        };
      }),
      operation(UpdateSecretVersionStageCommand, (input) => {
        const { SecretId, VersionStage: stage, RemoveFromVersionId, MoveToVersionId } = input;
        const move = { stage, removeFrom: RemoveFromVersionId, moveTo: MoveToVersionId };
        secrets.moveStage(SecretId, move);
        return head(SecretId);
      }),
    ],
  };
}

function described({ id, stages }: SecretVersion) {
  return { VersionId: id, VersionStages: [...stages] };
}
