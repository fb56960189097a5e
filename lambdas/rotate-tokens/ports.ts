import type { Control } from "../../core/cluster/ports/index.ts";
import type {
  PublishedRotation,
  Rotation,
  RotationName,
} from "../../core/contracts/config/rotation.ts";
import type { RotationMessage } from "../../core/contracts/events/messages.ts";
import type { RotationDetail } from "../../core/contracts/events/outcomes.ts";
import type { NodeId } from "../../core/contracts/ids.ts";
import type {
  AttemptId,
  RotationItem,
  RotationLine,
  WatchedItem,
  WatchItem,
} from "../../core/contracts/stored/rotation-item.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { Clock, Metrics, Records, Within } from "../../core/engine/ports/index.ts";

/** The dependencies of rotate-tokens: the configured rotations, Drover's own credentials to watch for expiry, and the ports. */
export interface Rotator {
  readonly rotations: readonly Rotation[];
  /** @default nothing */
  readonly watched?: readonly Watched[];
  readonly ports: RotationPorts;
}

/** Where the records of rotations are stored. Methods throw a `PortError` of system `dynamodb`. */
export interface Rotations extends Records<RotationName, RotationRecord> {
  /** The rotations with an attempt in progress, whether they are still configured or not. */
  underWay(): Promise<readonly RotationName[]>;
  /** All records that can be read. */
  list(): Promise<readonly RotationRecord[]>;
}

/** The ids of a secret's AWSCURRENT and AWSPENDING versions. */
export interface Versions {
  readonly current: string | undefined;
  readonly pending: string | undefined;
}

/** Secrets Manager. Methods throw a `PortError` of system `secrets-manager` that never holds a value. */
export interface SecretVersions {
  versions(secret: string): Promise<Versions>;
  /** @returns undefined when there is no such version, or it has no value yet. */
  value(secret: string, version: string): Promise<Value | undefined>;
  /**
   * If the secret has no current version, makes the empty value `{}` current. A version that somebody else makes current at the
   * same time wins.
   */
  putNothing(secret: string): Promise<void>;
  /** Stores a value as the pending version. Idempotent for the same value. */
  putPending(secret: string, version: string, value: Value): Promise<void>;
  /** Makes a version current. Idempotent. */
  promote(secret: string, version: string): Promise<void>;
  /** Removes the label AWSPENDING from a version. */
  dropPending(secret: string, version: string): Promise<void>;
}

/**
 * A copy of a secret, for consumers that read Parameter Store or a Nomad variable. Methods throw a `PortError` without the
 * value.
 */
export interface Mirror {
  /** Names the mirror in the journal. */
  readonly name: string;
  /** Writes the value, unless the mirror already holds it. */
  put(value: Value, form?: TextForm): Promise<void>;
  /** Reads the mirror, as `put` does before it writes. */
  check(): Promise<unknown>;
}

/** When a mirror that holds a text does not get the value as JSON. */
export interface TextForm {
  /** Whether a mirror that holds this plain text gets the plain token. */
  readonly staysPlain?: (text: string) => boolean;
  /** In a rollback: whether a former text of the mirror has the restored credential, and so comes back unchanged. */
  readonly isRestored?: (former: Value) => boolean;
}

/** Machines to which a new value has to be delivered. Methods throw a `PortError`. */
export interface Consumers {
  /** `wrapped`: they get a wrapping, which they open when they start or reload. */
  readonly name: Delivery["consumers"];
  /**
   * How many deliveries run at once. `small-batches`: limited by Parameter Store's write rate. `one-first`: the others follow once a
   * canary has succeeded. `one-by-one`: each delivery interrupts the machine's service.
   */
  readonly pace: "batches" | "small-batches" | "one-first" | "one-by-one";
  /** The action, for the journal, as in "had nomad reload on …". */
  readonly what: string;
  /** The current machines, launching ones first. @param which `booted` leaves the launching machines out. */
  members(which?: "booted"): Promise<readonly NodeId[]>;
  /** Delivers the current value to a machine. Safe to repeat. */
  tell(id: NodeId, value: Value): Promise<Answer>;
  /**
   * Polls the result of a delivery, or repeats the delivery.
   * @returns undefined when the delivery has to be queued again.
   */
  look(id: NodeId, before: Answer, value: Value): Promise<Answer | undefined>;
  /** Deletes the wrapping of a machine that is gone. */
  readonly forget?: (id: NodeId) => Promise<void>;
}

/** Everything that rotations use. */
export interface RotationPorts {
  readonly rotations: Rotations;
  readonly secrets: SecretVersions;
  /** The copies of a rotation's secret. */
  readonly mirrorsOf: (rotation: PublishedRotation) => readonly Mirror[];
  /** The machines to which a new value has to be delivered. */
  readonly consumersOf: (rotation: PublishedRotation) => readonly Consumers[];
  /** The strategy for a rotation's kind of credential. */
  readonly kindOf: (rotation: Rotation) => Kind | ClusterManagedKey;
  /** The queue of rotate-tokens. Messages arrive after the given time (at most 900 s), or a little later. */
  readonly queue: { send(message: RotationMessage, afterSeconds: number): Promise<void> };
  readonly journal: { write(lines: readonly RotationLine[]): Promise<void> };
  /** Stores the latest expiry check of the credentials that are not rotated. Throws a `PortError` of system `dynamodb`. */
  readonly watch: { get(): Promise<WatchItem | undefined>; put(seen: WatchItem): Promise<void> };
  /** Publishes rotation events on Drover's EventBridge bus. */
  readonly news: { tell(news: RotationDetail): Promise<void> };
  readonly control: Control;
  readonly metrics: Metrics;
  readonly clock: Clock;
  readonly within: Within;
  /** A new unique id: a UUID. */
  readonly newId: () => string;
}

/** The fields of the JSON object in a version of a secret. */
export type Value = Readonly<Record<string, string>>;

/** A value that is stored as plain text instead of JSON. */
export class PlainText {
  readonly [field: string]: string;
  readonly token: string;

  constructor(token: string) {
    this.token = token;
  }
}

/** The accessor and lifetime of a valid credential, according to its server. */
export interface CredentialStatus {
  readonly accessor: string;
  readonly createdAt?: Date;
  /** When it expires unless somebody renews it; undefined when it never does. */
  readonly expiresAt?: Date;
  /** How long it is valid from its creation, or from each renewal. */
  readonly lifeSeconds?: number;
  /** When its user has last renewed it, where that can be known. */
  readonly renewedAt?: Date;
}

/** @param expiresAt if it is missing, or not after `createdAt`, the credential never expires. */
export function credentialStatus(
  accessor: string,
  createdAt: Date,
  expiresAt: Date | null | undefined,
): CredentialStatus {
  const lifeSeconds = expiresAt ? Math.round(secondsBetween(createdAt, expiresAt)) : 0;
  return { accessor, createdAt, ...(expiresAt && lifeSeconds > 0 && { expiresAt, lifeSeconds }) };
}

/** A credential and its value. */
export interface Minted extends CredentialStatus {
  readonly value: Value;
}

/** The result of testing a credential with a real call. */
export type TestResult = { readonly works: true } | { readonly works: false; readonly why: string };

/** What replacing a credential means for its consumers. */
export interface Review {
  /** Why the credential is not replaced. */
  readonly refusal?: string | undefined;
  readonly notes: readonly string[];
}

/**
 * A kind of credential that is published in a secret. Methods throw a `PortError` when their server can't be
 * used; no message ever holds a value.
 */
export interface Kind {
  /** Whether a first credential can be made for an empty secret, without an old one to copy permissions from. @default false */
  readonly canCreateFirstCredential?: boolean;
  /** Generates the value, so that it is stored before the server knows it and can't get lost. @default the server generates it */
  readonly generateValue?: (attempt: AttemptId) => Promise<Value>;
  /**
   * Creates a credential for an attempt.
   * @param before the old value, whose permissions the new credential gets; `{}` if there is none.
   * @param generated the result of `generateValue`, which makes this call idempotent.
   * @param wasValid whether Drover has ever found a valid credential in this secret.
   */
  mint(attempt: AttemptId, before: Value, generated?: Value, wasValid?: boolean): Promise<Minted>;
  /**
   * For a dry run: makes the checks that `saveGrants` and `mint` make before they write, with the parameters of `mint`.
   * @default they make none
   * @throws {PortError} with their refusal.
   */
  readonly checkMint?: (before: Value, wasValid: boolean) => Promise<unknown>;
  /**
   * Saves the grants of a valid credential, so that `mint` can replace it after its loss. @default the grants are configured
   * @throws {PortError} `invalid` if no operator has approved the grants.
   */
  readonly saveGrants?: (value: Value) => Promise<void>;
  /**
   * The accessors of all valid credentials that were created for an attempt.
   * @param attempt @default any attempt of this rotation
   */
  madeFor(attempt?: AttemptId): Promise<readonly string[]>;
  /** Looks a credential up by its value; undefined when it is not valid. */
  identify(value: Value): Promise<CredentialStatus | undefined>;
  /** Looks a credential up by its accessor; undefined when it is not valid. */
  lookUp(accessor: string): Promise<CredentialStatus | undefined>;
  /** Makes a real call with a value. */
  test(value: Value): Promise<TestResult>;
  /** Compares the old credential with the new one, by their accessors, before that is published. @default nothing is lost */
  readonly review?: (old: string, minted: string) => Promise<Review>;
  /** Predicts `test` and `review` for a dry run. @param old a valid value, if there is one. @default `test` runs on that value */
  readonly preview?: (old: Value | undefined) => Promise<Review>;
  /** Recognises this kind's tokens. Only kinds that have it keep plain text plain. @default new values are JSON */
  readonly plainTokens?: RegExp;
  /**
   * Removes what crashed tests of an attempt have leaked, such as logins. Consumers must not have the value yet, since their
   * logins would be removed as well. @default tests leave nothing
   */
  readonly endTests?: (attempt: AttemptId) => Promise<void>;
  /** Prepares the servers for a value before consumers get it. @returns why that is not done yet. @default nothing */
  readonly distribute?: (value: Value) => Promise<string | undefined>;
  /** Switches the servers to a value that they use themselves. @returns why they don't use it yet. @default nothing */
  readonly use?: (value: Value) => Promise<string | undefined>;
  /** Revokes a credential. One that is already invalid is not an error. */
  revoke(accessor: string): Promise<void>;
  /** Whether consumers renew their credential, so that `renewedAt` shows which one they use. */
  readonly isRenewed: boolean;
  /** Only a CA has this. */
  readonly issuing?: Issuing;
}

/** How a new CA takes over. `ca` and `old` are values of its secret, `held` is that of a certificate's secret. */
export interface Issuing {
  /** The rotations of the certificates that the CA issues. */
  readonly certificates: readonly PublishedRotation[];
  /** The accessor of the default issuer, if there is one. */
  current(): Promise<string | undefined>;
  makeDefault(accessor: string): Promise<void>;
  isTrustedBy(ca: Value, consumerValue: Value): boolean;
  hasIssued(ca: Value, consumerValue: Value): boolean;
  /** The fields of the configuration by which Drover itself trusts the old CA, but not the new one. */
  configFieldsNotTrustingNewCa(ca: Value, old: Value): Promise<readonly string[]>;
}

/** A kind of key that a cluster makes and keeps by itself. */
export interface ClusterManagedKey {
  /** The key in use. */
  newest(): Promise<{ readonly id: string; readonly createdAt: Date }>;
  /** Creates another key, which is active from then on. */
  rotate(): Promise<void>;
}

/** A rotation's record in DynamoDB. The schema says what each field means. */
export type RotationRecord = Readonly<RotationItem>;
/** An attempt in progress. */
export type Attempt = Readonly<NonNullable<RotationRecord["attempt"]>>;
/** A credential's version, accessor and dates. It contains nothing secret. */
export type Credential = Readonly<NonNullable<RotationRecord["current"]>>;
/** The delivery of the current credential to one consumer. */
export type Delivery = NonNullable<Attempt["told"]>[number];
/** The state of a delivery. Without a result it is pending. */
export type Answer = Omit<Delivery, "consumers" | "nodeId" | "at">;

export function newRecord(name: RotationName, kind: string): RotationRecord {
  return { name, kind, version: 0 };
}

/** A credential as its record keeps it. */
export function credentialOf(version: string, status: CredentialStatus): Credential {
  const { accessor, createdAt, expiresAt } = status;
  return {
    version,
    accessor,
    ...(createdAt && { createdAt }),
    ...(expiresAt && { expiresAt }),
  };
}

/**
 * Describes the problem if a credential would expire before the next one is in use.
 * @param lifeSeconds undefined when the credential does not expire.
 */
export function describeShortLifetime(
  { everySeconds, verifySeconds, graceSeconds }: PublishedRotation,
  lifeSeconds: number | undefined,
): string | undefined {
  const neededSeconds = everySeconds + verifySeconds + graceSeconds;
  if (lifeSeconds === undefined || lifeSeconds >= neededSeconds) return undefined;
  return (
    `the credential expires after ${lifeSeconds} s, before its replacement is in use: that takes ${neededSeconds} s ` +
    "(everySeconds, verifySeconds and graceSeconds together)"
  );
}

/** A credential's lifetime. Without `expiresAt`, it never expires. */
export type Lifetime = Pick<CredentialStatus, "createdAt" | "expiresAt" | "lifeSeconds">;

/** One of Drover's own credentials that no rotation renews. */
export interface Watched extends Pick<WatchedItem, "name" | "kind" | "secret"> {
  /** For messages, such as "the token in secret x (nomad.tokenSecret)". */
  readonly what: string;
  /** What an operator has to do before it expires. */
  readonly fix: string;
  /**
   * Reads the credential's lifetime.
   * @returns undefined when the credential is no longer valid.
   * @throws {PortError} when the lifetime can't be read; no message ever holds a value.
   */
  look(): Promise<Lifetime | undefined>;
}
