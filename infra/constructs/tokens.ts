import { Token } from "aws-cdk-lib";
import { deferredValue } from "../../core/contracts/config/deployed.ts";
import { type Config, ConfigError } from "../../core/contracts/config/index.ts";
import { UNKNOWN_ACCOUNT } from "../../core/contracts/config/mistakes.ts";

/**
 * A token is the CDK's placeholder for a value that only CloudFormation knows. The schema of the configuration can't
 * check one, and a file can't hold one.
 */

const TOKEN = /\$\{Token\[[^\]]+\]\}/g;

/** The text with a word in the place of each token. */
export function withoutTokens(text: string, word = "token"): string {
  return text.replace(TOKEN, word);
}

type Path = readonly (string | number)[];

/** The fields that can take a token, each with a valid value that is checked instead. `n` tells tokens apart. */
const STAND_INS: readonly (readonly [field: RegExp, (n: number, text: string) => string])[] = [
  [/^account$/, () => UNKNOWN_ACCOUNT],
  [/^permissionsBoundary$/, () => "arn:aws:iam::aws:policy/token"],
  [/^groups\.\d+\.name$|^rotate\..*\.groups\.\d+$/, (n) => `group-of-token-${n}`],
  [/^(nomad|consul)\.servers\.group$/, (n) => `group-of-token-${n}`],
  [/^runbooks\.on\.\d+\.(pattern\.|with\.group$)/, (_n, text) => withoutTokens(text)],
  [/(Secret|\.secret)$/, (n) => `secret-of-token-${n}`],
  // The port has to be known, since a security group opens it.
  [/\.address$/, (_n, text) => withoutTokens(text)],
  [/\.(principals|readers|operators)\.\d+$/, (n) => `arn:aws:iam::000000000000:role/token-${n}`],
  [/\.(topic|urgentTopic)Arn$/, (n) => `arn:aws:sns::000000000000:token-${n}`],
  [/\.certificateArn$/, () => "arn:aws:acm::000000000000:certificate/token"],
  [/\.hostedZoneId$/, () => "Z0000000000000TOKEN"],
  [/\.kmsKeyId$|^functions\.environment\./, () => "token"],
];

/**
 * Checks a configuration that may have tokens.
 * @param check gets it with stand-ins, and fills in the defaults.
 * @returns the result of `check`, with the tokens back in their places.
 * @throws {ConfigError} for a token in a field whose value has to be known at synthesis, and what `check` throws.
 */
export function checkWithTokens(
  written: object,
  from: string,
  check: (written: unknown) => Config,
): Config {
  const tokens = new Map<string, string>();
  const refused: string[] = [];
  const plain = mapValues(written, (value, path) => {
    if (!Token.isUnresolved(value)) return value;
    const field = path.join(".");
    const text = String(value);
    tokens.set(field, text);
    if (field === "region") return regionIn(written);
    const [, standIn] = STAND_INS.find(([pattern]) => pattern.test(field)) ?? [];
    if (standIn && typeof value === "string")
      return standIn([...tokens.values()].indexOf(text), text);
    refused.push(`${field}: has to be known at synthesis, but is a token of the CDK`);
    return value;
  });
  if (refused.length > 0)
    throw new ConfigError(`${from} can't be used:\n  ${refused.join("\n  ")}`);
  return mapValues(check(plain), (value, path) => tokens.get(path.join(".")) ?? value) as Config;
}

/** A stack without a Region can be deployed only in the one that the ARNs of its configuration name. */
function regionIn(written: object): string {
  const [, region = "us-east-1"] =
    /"arn:[^:"]+:[^:"]+:([a-z]{2}-[a-z-]+-\d):/.exec(JSON.stringify(written)) ?? [];
  return region;
}

/** A configuration as `parseDeployed` reads it: the text of the file, and the variables that have its tokens. */
export function deferTokens(config: Config): {
  readonly text: string;
  readonly variables: Readonly<Record<string, string>>;
} {
  const tokens: string[] = [];
  const deferred = mapValues(config, (value, [section, field]) => {
    if (typeof value !== "string" || !Token.isUnresolved(value)) return value;
    // Only EventBridge's rules need these, and a function's variables are limited to 4 KB.
    if (section === "runbooks" && field === "on") return withoutTokens(value);
    if (!tokens.includes(value)) tokens.push(value);
    return deferredValue(tokens.indexOf(value));
  });
  return {
    text: `${JSON.stringify(deferred, null, 2)}\n`,
    variables: Object.fromEntries(tokens.map((token, n) => [deferredValue(n).$variable, token])),
  };
}

/** Copies lists and plain objects, and replaces everything else in them. A list that is a token counts as one value. */
export function mapValues(
  value: unknown,
  replace: (value: unknown, path: Path) => unknown,
  path: Path = [],
): unknown {
  if (Array.isArray(value) && !Token.isUnresolved(value)) {
    return value.map((each, index) => mapValues(each, replace, [...path, index]));
  }
  if (!value || Object.getPrototypeOf(value) !== Object.prototype) return replace(value, path);
  return Object.fromEntries(
    Object.entries(value).map(([key, each]) => [key, mapValues(each, replace, [...path, key])]),
  );
}
