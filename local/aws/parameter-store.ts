import { createHash } from "node:crypto";
import {
  AddTagsToResourceCommand,
  DeleteParameterCommand,
  DeleteParametersCommand,
  DescribeParametersCommand,
  GetParameterCommand,
  GetParameterHistoryCommand,
  GetParametersByPathCommand,
  GetParametersCommand,
  PutParameterCommand,
  type Tag,
} from "@aws-sdk/client-ssm";
import * as z from "zod";
import { type Cancel, type ModelClock, plusSeconds } from "../clock.ts";
import { type AwsContext, AwsError, arn, type Place } from "./context.ts";
import { checkBounds, type Operation, operation, pageOf } from "./operations.ts";

/** Policies are enforced "by using asynchronous, periodic scans" (AWS's words): somewhat late. */
const SCAN_SECONDS = 60;

const MAX_CHARACTERS = { Standard: 4_096, Advanced: 8_192 };

const MAX_VERSIONS = 100;

const Expirations = z.array(
  z.object({ Type: z.literal("Expiration"), Attributes: z.object({ Timestamp: z.string() }) }),
);

/** Parameter Store: parameters, their tiers, policies and tags. */
export class ParameterStore {
  /** Of new parameters that none is named for: a setting of the account's. */
  defaultTier: ParameterTier = "Standard";
  readonly #context: AwsContext;
  readonly #parameters = new Map<string, Parameter>();
  readonly #histories = new Map<string, readonly Parameter[]>();
  readonly #ends = new Map<string, Cancel>();
  readonly #writes: WriteLimit | undefined;

  constructor(context: AwsContext, writeRate?: WriteRate) {
    this.#context = context;
    this.#writes = writeRate && new WriteLimit(context.clock, writeRate);
  }

  /** @throws {AwsError} as PutParameter does. */
  put(input: ParameterInput): Parameter {
    this.#writes?.take();
    const now = this.#context.clock.now();
    const before = this.#parameters.get(input.name);
    if (before && !input.overwrite) {
      throw new AwsError("ParameterAlreadyExists", "The parameter already exists.");
    }
    if (input.overwrite && input.tags?.size) throw refuse("tags and overwrite can't be combined");
    const type = input.type ?? before?.type;
    if (!type) throw refuse("a type is required to create a parameter");
    const tier = input.tier ?? before?.tier ?? this.defaultTier;
    if (input.value.length > MAX_CHARACTERS[tier]) {
      throw refuse(`a parameter of tier ${tier} has at most ${MAX_CHARACTERS[tier]} characters`);
    }
    const parameter: Parameter = {
      name: input.name,
      type,
      value: input.value,
      version: (before?.version ?? 0) + 1,
      tier,
      // One that is overwritten without a key gets the account's.
      ...(type === "SecureString" && { keyId: input.keyId ?? "alias/aws/ssm" }),
      tags: before?.tags ?? new Map(input.tags),
      modifiedAt: now,
      modifiedBy: input.by ?? `arn:aws:iam::${this.#context.account}:user/local`,
    };
    const earlier = this.#histories.get(input.name) ?? [];
    this.#histories.set(input.name, [...earlier, parameter].slice(-MAX_VERSIONS));
    this.#parameters.set(parameter.name, parameter);
    // One that is overwritten keeps its policies until others are sent.
    if (input.policies !== undefined) this.#endAt(parameter.name, input.policies);
    return parameter;
  }

  find(name: string): Parameter | undefined {
    return this.#parameters.get(name);
  }

  /** @throws {AwsError} ParameterNotFound. */
  get(name: string): Parameter {
    const parameter = this.find(name);
    if (parameter) return parameter;
    throw new AwsError("ParameterNotFound", `Parameter ${name} not found.`);
  }

  /** @param selector a name, or `name:version`. @throws {AwsError} ParameterNotFound or ParameterVersionNotFound. */
  select(selector: string): Parameter {
    const [, name, version] = /^(.+):(\d+)$/.exec(selector) ?? [];
    if (!name) return this.get(selector);
    const found = this.history(name).find((each) => each.version === Number(version));
    if (found) return found;
    throw new AwsError("ParameterVersionNotFound", `Version ${version} of ${name} not found.`);
  }

  /** The versions of a parameter, the oldest first. @throws {AwsError} ParameterNotFound. */
  history(name: string): readonly Parameter[] {
    return this.#histories.get(this.get(name).name) ?? [];
  }

  list(): Parameter[] {
    return [...this.#parameters.values()];
  }

  /** @returns whether there was one. */
  delete(name: string): boolean {
    this.#ends.get(name)?.();
    this.#ends.delete(name);
    this.#histories.delete(name);
    return this.#parameters.delete(name);
  }

  /** @throws {AwsError} InvalidResourceId when there is no such parameter. */
  tag(name: string, tags: ReadonlyMap<string, string>): void {
    const parameter = this.find(name);
    if (!parameter) throw new AwsError("InvalidResourceId", "The resource ID isn't valid.");
    const all = new Map([...parameter.tags, ...tags]);
    this.#parameters.set(name, { ...parameter, tags: all });
  }

  #endAt(name: string, policies: string): void {
    this.#ends.get(name)?.();
    const [expiration] = Expirations.parse(JSON.parse(policies));
    if (!expiration) return;
    const end = new Date(expiration.Attributes.Timestamp);
    const scan = plusSeconds(end, SCAN_SECONDS);
    this.#ends.set(
      name,
      this.#context.clock.at(scan, () => this.delete(name)),
    );
  }
}

/** A parameter's value as it is read: a SecureString's is unreadable unless it is decrypted. */
function readValue({ type, value, keyId }: Parameter, withDecryption: boolean): string {
  if (type !== "SecureString" || withDecryption) return value;
  return `AQICAH${createHash("sha256").update(`${keyId} ${value}`).digest("base64")}`;
}

function refuse(message: string): AwsError {
  return new AwsError("ValidationException", message);
}

type ParameterType = "String" | "SecureString";
type ParameterTier = "Standard" | "Advanced";

/** A parameter of Parameter Store. */
export interface Parameter {
  readonly name: string;
  readonly type: ParameterType;
  readonly value: string;
  readonly version: number;
  readonly tier: ParameterTier;
  readonly keyId?: string;
  readonly tags: ReadonlyMap<string, string>;
  readonly modifiedAt: Date;
  readonly modifiedBy: string;
}

/** What PutParameter is told. */
interface ParameterInput {
  readonly name: string;
  readonly value: string;
  /** Needed for a new parameter alone. */
  readonly type?: ParameterType | undefined;
  readonly tier?: ParameterTier | undefined;
  readonly overwrite?: boolean | undefined;
  readonly keyId?: string | undefined;
  /** The ARN of the caller. @default a user of the account */
  readonly by?: string;
  /** A JSON array. */
  readonly policies?: string | undefined;
  readonly tags?: ReadonlyMap<string, string>;
}

/** How many writes an account may make: so many a second, after so many at once. */
export interface WriteRate {
  readonly perSecond: number;
  readonly burst: number;
}

/**
 * What AWS's support says of PutParameter: 3 a second, and 10 with the higher throughput
 * (github-aws-runners/terraform-aws-github-runner#2944). How many it takes at once nobody says; about 20
 * were seen (sudolabs-io/aws-ssm-cli#503).
 */
export const PUT_PARAMETER_RATE: WriteRate = { perSecond: 3, burst: 20 };

/** A token bucket for an account's writes. */
class WriteLimit {
  readonly #clock: ModelClock;
  readonly #rate: WriteRate;
  #left: number;
  #at: number;

  constructor(clock: ModelClock, rate: WriteRate) {
    this.#clock = clock;
    this.#rate = rate;
    this.#left = rate.burst;
    this.#at = clock.now().getTime();
  }

  /** @throws {AwsError} ThrottlingException. */
  take(): void {
    const now = this.#clock.now().getTime();
    const gained = ((now - this.#at) / 1_000) * this.#rate.perSecond;
    this.#left = Math.min(this.#rate.burst, this.#left + gained);
    this.#at = now;
    if (this.#left < 1) throw new AwsError("ThrottlingException", "Rate exceeded");
    this.#left -= 1;
  }
}

/** The operations of Parameter Store. */
export function parameterOperations(
  model: Place & { readonly parameters: ParameterStore },
): readonly Operation[] {
  const { parameters } = model;
  const read = (parameter: Parameter, decrypted = false) => ({
    ...described(parameter),
    Value: readValue(parameter, decrypted),
    ARN: arn(model, "ssm", `parameter/${parameter.name.replace(/^\//, "")}`),
  });
  return [
    operation(PutParameterCommand, (input) => {
      const { version, tier } = parameters.put({
        name: input.Name,
        value: input.Value,
        type: input.Type as ParameterType | undefined,
        tier: input.Tier as ParameterTier | undefined,
        keyId: input.KeyId,
        overwrite: input.Overwrite,
        policies: input.Policies,
        tags: asMap(input.Tags),
      });
      return { Version: version, Tier: tier };
    }),
    operation(GetParameterCommand, ({ Name, WithDecryption }) => ({
      Parameter: read(parameters.select(Name), WithDecryption),
    })),
    operation(GetParameterHistoryCommand, ({ Name, MaxResults = 10, NextToken }) => {
      checkBounds("maxResults", MaxResults, [1, 50]);
      const { page, ...next } = pageOf(parameters.history(Name), MaxResults, NextToken);
      const Parameters = page.map((each) => ({
        ...described(each),
        Value: readValue(each, false),
        LastModifiedUser: each.modifiedBy,
      }));
      return { Parameters, ...next };
    }),
    operation(GetParametersCommand, ({ Names, WithDecryption }) => {
      checkNames(Names);
      const found = Names.flatMap((name) => parameters.find(name) ?? []);
      return {
        Parameters: found.map((each) => read(each, WithDecryption)),
        InvalidParameters: Names.filter((name) => !parameters.find(name)),
      };
    }),
    operation(GetParametersByPathCommand, ({ Path, NextToken }) => {
      const found = parameters.list().filter(({ name }) => name.replace(/\/[^/]+$/, "") === Path);
      const { page, ...next } = pageOf(found, 10, NextToken);
      return { Parameters: page.map((each) => read(each)), ...next };
    }),
    operation(DeleteParameterCommand, ({ Name }) => {
      parameters.delete(parameters.get(Name).name);
    }),
    operation(DeleteParametersCommand, ({ Names }) => {
      checkNames(Names);
      const known = Names.filter((name) => parameters.delete(name));
      const unknown = Names.filter((name) => !known.includes(name));
      return { DeletedParameters: known, InvalidParameters: unknown };
    }),
    operation(DescribeParametersCommand, ({ ParameterFilters = [], MaxResults, NextToken }) => {
      if (ParameterFilters.some(({ Key }) => Key !== "Name")) throw refuse("unknown filter");
      const found = parameters
        .list()
        .filter(({ name }) => ParameterFilters.every(({ Values }) => Values?.includes(name)));
      const { page, ...next } = pageOf(found, MaxResults ?? 10, NextToken);
      return { Parameters: page.map(described), ...next };
    }),
    operation(AddTagsToResourceCommand, ({ ResourceId, Tags }) => {
      parameters.tag(ResourceId, asMap(Tags));
    }),
  ];
}

/** These calls take ten names at most; whether AWS takes one twice was not tried. */
function checkNames(names: readonly string[]): void {
  checkBounds("names", names, [1, 10]);
  if (new Set(names).size !== names.length) throw refuse("names must be unique");
}

function described(parameter: Parameter) {
  return {
    Name: parameter.name,
    Type: parameter.type,
    KeyId: parameter.keyId,
    Version: parameter.version,
    Tier: parameter.tier,
    LastModifiedDate: parameter.modifiedAt,
    DataType: "text",
  };
}

function asMap(tags: readonly Tag[] = []): Map<string, string> {
  return new Map(tags.map(({ Key = "", Value = "" }) => [Key, Value]));
}
