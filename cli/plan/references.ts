import type { Config } from "../../core/contracts/config/index.ts";
import { property, type Resource, type StackTemplate } from "../deploy/assembly.ts";
import { type Change, refused } from "./change.ts";
import { asWritten } from "./fields.ts";
import { isRetained } from "./resources.ts";

/** The resource types whose ARN can appear in a configuration, each with its name property and the end of its ARN. */
const ARN_FORMATS: Readonly<Record<string, readonly [property: string, arn: string]>> = {
  "AWS::IAM::ManagedPolicy": ["ManagedPolicyName", "iam::ACCOUNT:policy/NAME"],
  "AWS::IAM::Role": ["RoleName", "iam::ACCOUNT:role/NAME"],
  "AWS::SNS::Topic": ["TopicName", "sns:REGION:ACCOUNT:NAME"],
  "AWS::SQS::Queue": ["QueueName", "sqs:REGION:ACCOUNT:NAME"],
};

/** Refuses each field of the wanted configuration that names a resource that this deployment would delete. */
export function findDanglingReferences(
  before: readonly StackTemplate[],
  after: readonly StackTemplate[],
  config: Config,
): Change[] {
  const arnsOf = (stacks: readonly StackTemplate[], include: (each: Resource) => boolean) =>
    new Set(
      stacks
        .flatMap(({ resources }) => Object.values(resources))
        .flatMap((each) => {
          const arn = arnOf(each, config);
          return arn && include(each) ? arn : [];
        }),
    );
  const [deletable, kept] = [
    arnsOf(before, (each) => !isRetained(each)),
    arnsOf(after, () => true),
  ];
  const isDeleted = (arn: string): boolean => deletable.has(arn) && !kept.has(arn);
  return stringFieldsOf(asWritten(config), "")
    .filter(({ text }) => isDeleted(text.replace(/^arn:[^:]+:/, "")))
    .map(({ path, text }) => ({
      path,
      edit: text,
      ...refused(
        "This deployment deletes that resource, since the file no longer has the setting that creates it. Keep that setting, or name a resource of your own.",
      ),
    }));
}

/** The resource's ARN, without `arn:` and the partition. */
function arnOf(resource: Resource, { account, region }: Config): string | undefined {
  const [nameProperty, arn] = ARN_FORMATS[resource.Type] ?? [];
  const name = nameProperty && property(resource, nameProperty);
  if (!arn || typeof name !== "string") return undefined;
  return arn.replace("REGION", region).replace("ACCOUNT", account).replace("NAME", name);
}

function stringFieldsOf(value: unknown, path: string): { path: string; text: string }[] {
  if (typeof value === "string") return [{ path, text: value }];
  if (typeof value !== "object" || value === null) return [];
  return Object.entries(value).flatMap(([key, inner]) =>
    stringFieldsOf(inner, path ? `${path}.${key}` : key),
  );
}
