import type { Config } from "./index.ts";
import { stringsIn } from "./strings.ts";

/** A limit in characters, on the first group of `part` in the values of some fields. */
type Limit = readonly [what: string, max: number, fields: RegExp, part?: RegExp];

const ARNS = /(Arns?|Boundary|principals|make\.(readers|operators))$/;
const SECRETS = /secret(Name)?$/i;
const EC2_IDS = /(^vpc\.id|SubnetIds|[sS]ecurityGroupIds|imageId|fromSnapshot)$/;

const LIMITS: readonly Limit[] = [
  ["a policy's name", 128, ARNS, /^arn:[^/]*:policy\/(?:.*\/)?(.*)/],
  ["the name of a role or user", 64, ARNS, /^arn:[^/]*:(?:role|user)\/(?:.*\/)?(.*)/],
  ["a path in IAM", 512, ARNS, /^arn:[^:]*:iam:[^/]*(.*\/)?/],
  ["a topic's name", 256, ARNS, /^arn:[^:]*:sns:.*:(.*)/],
  ["a backup vault's name", 50, ARNS, /:backup-vault:(.*)/],
  ["an ARN", 2_048, ARNS],
  ["an ARN", 2_048, /\.(kmsKeyId|resources)$/],
  ["a secret's name", 512, SECRETS, /^(?!arn:)(.*)/s],
  ["an ARN", 2_048, SECRETS],
  ["an id after its prefix", 17, EC2_IDS, /-(.*)/s],
  ["a parameter's name", 1_011, /([pP]arameter|(introduction|wrapped)\.path)$/],
  ["a name", 255, /(Hooks|instanceTypes?|availabilityZones|endpoints|^rotate\..*\.groups)$/],
  ["a repository's name", 256, /\.repositories$/],
  ["a hosted zone's id", 32, /\.hostedZoneId$/],
  ["a domain", 253, /\.domain$/],
];

/** The names, ids and ARNs that are longer than AWS allows, as lines of `field: problem`. */
export function overlongNames(config: Config): string[] {
  return stringsIn(config).flatMap(({ field, value }) => {
    const withoutIndex = field.replace(/\.\d+$/, "");
    const isExceeded = ([, max, fields, part = /(.*)/s]: Limit): boolean =>
      fields.test(withoutIndex) && (part.exec(value)?.[1]?.length ?? 0) > max;
    const [what, max] = LIMITS.find(isExceeded) ?? [];
    return what ? `${field}: is too long: in AWS, ${what} has at most ${max} characters` : [];
  });
}
