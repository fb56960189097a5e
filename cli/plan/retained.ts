import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";
import { KEPT_VOLUME_TAGS } from "../../core/contracts/stored/local-data.ts";
import { property, type Resource, type StackTemplate } from "../deploy/assembly.ts";
import { type Change, type Facts, refused, warning } from "./change.ts";
import { isRetained, STATEFUL } from "./resources.ts";

/** A resource that was retained when it left its stack, and that the stack needs again. */
export interface Retained {
  readonly stack: string;
  readonly logicalId: string;
  /** The identifier with which CloudFormation imports the resource, such as `{ FileSystemId: "fs-1" }`. */
  readonly identifier: Readonly<Record<string, string>>;
  /** The template has the identifier, so CloudFormation can find the resource by itself. */
  readonly isNamed: boolean;
  readonly change: Change;
}

interface Importable {
  /** The primary identifier of the type. */
  readonly key: string;
  /** Extracts the identifier's value from an ARN. */
  readonly inArn: RegExp;
  /**
   * AWS generates the identifier, so no template has it. Any tagged resource of this type matches, since a deployment has
   * only one.
   */
  readonly isSingle?: true;
}

const IMPORTABLE: Readonly<Record<string, Importable>> = {
  "AWS::APS::Workspace": { key: "Arn", inArn: /^(.+:aps:.+:workspace\/.+)$/, isSingle: true },
  "AWS::Backup::BackupVault": { key: "BackupVaultName", inArn: /:backup-vault:(.+)$/ },
  "AWS::ECR::Repository": { key: "RepositoryName", inArn: /:ecr:.+?:repository\/(.+)$/ },
  "AWS::EFS::FileSystem": {
    key: "FileSystemId",
    inArn: /:elasticfilesystem:.+:file-system\/(.+)$/,
    isSingle: true,
  },
  "AWS::Logs::LogGroup": { key: "LogGroupName", inArn: /:log-group:([^:]+)/ },
  "AWS::S3::Bucket": { key: "BucketName", inArn: /:s3:::(.+)$/ },
};

/**
 * The resources that the stacks would create, although the deployment already has them. A name alone does not prove
 * ownership, so only resources with the deployment's tag count.
 * @param isRebuilt whether new stacks take over what a destroyed deployment has retained. Otherwise that is left alone.
 */
export function findRetained(
  before: readonly StackTemplate[],
  after: readonly StackTemplate[],
  facts: Pick<Facts, "tagged" | "keptVolumes">,
  isRebuilt = false,
): Retained[] {
  return after.flatMap(({ id: stack, resources }) => {
    const deployed = before.find(({ id }) => id === stack);
    if (!deployed && !isRebuilt) return [];
    return Object.entries(resources).flatMap(([logicalId, resource]) => {
      if (deployed?.resources[logicalId]) return [];
      const { key, found } = candidatesFor(resource, deployed?.arn, facts);
      if (!found[0] || !isRetained(resource)) return [];
      const noun = STATEFUL[resource.Type]?.noun;
      const effect =
        found.length === 1
          ? warning(
              `The retained ${noun} ${found[0]} is used again, with its data. It keeps its former retention until you change that in a later deployment.`,
            )
          : refused(
              `More than one ${noun} is retained: ${found.join(", ")}. Remove the tag ${DEPLOYMENT_TAG} from those that you don't want to use.`,
            );
      const change = { path: `${stack}/${logicalId}`, edit: "imported", ...effect };
      const isNamed = property(resource, key) === found[0];
      return { stack, logicalId, identifier: { [key]: found[0] }, isNamed, change };
    });
  });
}

/** The resources that need an import operation. A new stack needs none if it finds all of them by their names. */
export function needingImport(
  retained: readonly Retained[],
  deployed: readonly StackTemplate[],
): Retained[] {
  const importing = [
    ...deployed.map(({ id }) => id),
    ...retained.flatMap(({ stack, isNamed }) => (isNamed ? [] : stack)),
  ];
  return retained.filter(({ stack }) => importing.includes(stack));
}

/** The identifiers of the existing resources that could be imported as this resource of the template. */
function candidatesFor(
  resource: Resource,
  stackArn: string | undefined,
  { tagged = [], keptVolumes = [] }: Pick<Facts, "tagged" | "keptVolumes">,
): { readonly key: string; readonly found: readonly string[] } {
  if (resource.Type === "AWS::EC2::Volume") {
    const tags = property(resource, "Tags") as readonly { Key: string; Value: string }[];
    const wanted = tags.find(({ Key }) => Key === KEPT_VOLUME_TAGS.key)?.Value;
    return {
      key: "VolumeId",
      found: keptVolumes.flatMap(({ id, key }) => (key === wanted ? id : [])),
    };
  }
  const kind = IMPORTABLE[resource.Type];
  if (!kind) return { key: "", found: [] };
  const found = tagged
    .flatMap((arn) => kind.inArn.exec(arn)?.[1] ?? [])
    .filter((value) => kind.isSingle || value === nameOf(resource, kind, stackArn));
  return { key: kind.key, found };
}

/** A resource's name. Only the backup vault's name is computed: a prefix and the UUID of its stack. */
function nameOf(resource: Resource, { key }: Importable, stackArn: string | undefined): unknown {
  const prefix = property(resource, `${key}.Fn::Join.1.0`);
  return prefix ? `${prefix}${stackArn?.split("/").at(-1)}` : property(resource, key);
}

/** The new resources that could have a retained predecessor which was not looked for. They have no name that would collide. */
export function findUnchecked(
  before: readonly StackTemplate[],
  after: readonly StackTemplate[],
  { tagged, keptVolumes }: Pick<Facts, "tagged" | "keptVolumes">,
): Change[] {
  return after.flatMap(({ id: stack, resources }) =>
    Object.entries(resources).flatMap(([logicalId, { Type }]) => {
      const isUnchecked =
        Type === "AWS::EC2::Volume" ? !keptVolumes : IMPORTABLE[Type]?.isSingle && !tagged;
      if (!isUnchecked || before.find(({ id }) => id === stack)?.resources[logicalId]) return [];
      const effect = refused(
        `Drover can't see whether the former cluster has left its ${STATEFUL[Type]?.noun}, and a new one would be empty. Use credentials that may read the deployment and its tags.`,
      );
      return { path: `${stack}/${logicalId}`, edit: "created", ...effect };
    }),
  );
}
