import { join } from "node:path";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import * as sample from "./sample-stack.ts";
import { type Statement, synthesize } from "./sample-stack.ts";

/** A resource of a template, with names and ARNs in the place of its references. */
export interface Resource {
  readonly stack: string;
  readonly id: string;
  readonly arn: string;
  readonly Type: string;
  readonly Properties: Readonly<Record<string, unknown>>;
}

/** The resource part of an ARN by type, where `$` is the resource's name; and the property that sets that name. */
const NAMING: Readonly<Record<string, readonly [arn: string, property?: string]>> = {
  "AWS::APS::Workspace": ["workspace/$"],
  "AWS::AutoScaling::AutoScalingGroup": [
    "autoScalingGroup:1:autoScalingGroupName/$",
    "AutoScalingGroupName",
  ],
  "AWS::CodeBuild::Project": ["project/$", "Name"],
  "AWS::DynamoDB::Table": ["table/$"],
  "AWS::ECR::Repository": ["repository/$", "RepositoryName"],
  "AWS::EFS::FileSystem": ["file-system/$"],
  "AWS::Events::EventBus": ["event-bus/$", "Name"],
  "AWS::IAM::Role": ["role/$", "RoleName"],
  "AWS::KMS::Key": ["key/$"],
  "AWS::Lambda::Function": ["function:$", "FunctionName"],
  "AWS::Logs::LogGroup": ["log-group:$:*", "LogGroupName"],
  "AWS::S3::Bucket": ["$", "BucketName"],
  "AWS::SecretsManager::Secret": ["secret:$-AbCdEf", "Name"],
  "AWS::ServiceDiscovery::Service": ["service/$"],
  "AWS::SSM::Parameter": ["parameter$", "Name"],
};

/** The examples, synthesized once for all that look at them. */
export const EXAMPLES = {
  attach: await synthesizeExample("examples/attach.yaml"),
  small: await synthesizeExample("examples/small.yaml"),
  production: await synthesizeExample("examples/production.yaml"),
};
/** A cluster with everything that the examples leave out. */
export const ISOLATED = await synthesizeExample("test/fixtures/isolated-cluster.yaml");
/** examples/drover.yaml, beside an existing cluster. */
export const EVERY_FIELD = withResources(sample);
export type Example = typeof EXAMPLES.small;

async function synthesizeExample(file: string) {
  const config = readConfigFile(join(REPOSITORY, file));
  return withResources({ config, ...(await synthesize(config)) });
}

/** Adds the resources of all stacks, as they would be in the account and Region of `config`. */
export function withResources({
  config,
  app,
  assembly,
}: Pick<typeof sample, "config" | "app" | "assembly">) {
  type Stack = (typeof assembly.stacks)[number];

  function identify(stack: Stack, id: string) {
    const { Type = "", Properties = {} } = stack.template.Resources[id] ?? {};
    const [pattern = "$", property = ""] = NAMING[Type] ?? [];
    const name = String(resolve(stack, Properties[property] ?? `${stack.stackName}-${id}`));
    const service = Type.split("::")[1]?.toLowerCase().replace("efs", "elasticfilesystem");
    const region = /^(s3|iam)$/.test(service) ? "" : config.region;
    const account = service === "s3" ? "" : config.account;
    const arn = `arn:aws:${service}:${region}:${account}:${pattern.replace("$", name)}`;
    return { arn, ref: /::(ManagedPolicy|Secret|Topic)$/.test(Type) ? arn : name };
  }

  /** Evaluates references as CloudFormation would, also those to other stacks. */
  function resolve(stack: Stack, value: unknown): unknown {
    if (Array.isArray(value)) return value.map((each) => resolve(stack, each));
    if (typeof value !== "object" || value === null) return value;
    const {
      Ref,
      "Fn::GetAtt": attribute,
      "Fn::Join": joined,
      "Fn::GetStackOutput": output,
      "Fn::ImportValue": imported,
    } = Object(value);
    if (Ref === "AWS::Partition") return "aws";
    if (Ref === "AWS::Region") return config.region;
    if (Ref === "AWS::AccountId") return config.account;
    if (Ref) return identify(stack, Ref).ref;
    if (attribute) return identify(stack, attribute[0])[/Arn$/.test(attribute[1]) ? "arn" : "ref"];
    if (joined) return [resolve(stack, joined[1])].flat().join(joined[0]);
    if (output) {
      const other = assembly.getStackByName(output.StackName);
      return resolve(other, other.template.Outputs[output.OutputName].Value);
    }
    for (const other of imported ? assembly.stacks : []) {
      const found = Object.values(other.template.Outputs ?? {}).find(
        ({ Export }) => Export?.Name === imported,
      );
      if (found) return resolve(other, found.Value);
    }
    return Object.fromEntries(
      Object.entries(value).map(([key, each]) => [key, resolve(stack, each)]),
    );
  }

  const resources = assembly.stacks.flatMap((stack) =>
    Object.entries<Resource>(stack.template.Resources).map(
      ([id, { Type, Properties }]): Resource => ({
        ...{ stack: stack.id, id, Type, arn: identify(stack, id).arn },
        Properties: Object(resolve(stack, Properties)),
      }),
    ),
  );
  const ofType = (type: string) => resources.filter(({ Type }) => Type === `AWS::${type}`);
  return { config, app, assembly, resources, ofType };
}

const list = (value: unknown = []) => [value].flat();
/** `Foundation/SealKey`: without the hash. */
export const titleOf = ({ stack, id }: Resource) => `${stack}/${id.replace(/[0-9A-F]{8}$/, "")}`;

/** Every role of every stack, with the policies that the templates define. Those that AWS manages are not known here. */
export const rolesOf = ({ ofType, config }: Example) =>
  ofType("IAM::Role").map((resource) => {
    const role = resource.arn.split("/").at(-1) ?? "";
    const { ManagedPolicyArns, Policies } = resource.Properties;
    const attached = [...ofType("IAM::Policy"), ...ofType("IAM::ManagedPolicy")].filter(
      ({ arn: own, Properties: { Roles, ManagedPolicyName } }) =>
        list(Roles).includes(role) ||
        list(ManagedPolicyArns).some(
          (each) =>
            each === own || each === `arn:aws:iam::${config.account}:policy/${ManagedPolicyName}`,
        ),
    );
    const policies = [...attached.map(({ Properties }) => Properties), ...list(Policies)];
    const statements = policies.flatMap(
      (each): Statement[] => Object(each).PolicyDocument.Statement,
    );
    const allowing = statements.filter(({ Effect }) => Effect === "Allow");
    return { title: titleOf(resource), arn: resource.arn, role, statements, allowing };
  });
