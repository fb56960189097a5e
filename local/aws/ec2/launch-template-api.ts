import {
  CreateLaunchTemplateVersionCommand,
  DescribeImagesCommand,
  DescribeLaunchTemplatesCommand,
  DescribeLaunchTemplateVersionsCommand,
} from "@aws-sdk/client-ec2";
import { AwsError } from "../context.ts";
import type { AwsModel } from "../model.ts";
import { type Operation, operation } from "../operations.ts";
import { applyFilters } from "./filters.ts";
import type { LaunchTemplate } from "./launch-template.ts";

/** The calls about images, and about the groups' launch templates: there are no others. */
export function launchTemplateOperations({ ec2, autoScaling }: AwsModel): readonly Operation[] {
  function named(id: string | undefined): LaunchTemplate {
    const group = autoScaling.groups().find(({ launchTemplate }) => launchTemplate.id === id);
    if (group) return group.launchTemplate;
    const text = `The specified launch template, with template ID ${id}, does not exist.`;
    throw new AwsError("InvalidLaunchTemplateId.NotFound", text);
  }
  function versionOf(template: LaunchTemplate, version: string | undefined): number {
    const number = template.find(version);
    if (number) return number;
    const text = `Could not find launch template version ${version} for template ${template.id}.`;
    throw new AwsError("InvalidLaunchTemplateId.VersionNotFound", text);
  }
  const describe = (template: LaunchTemplate, VersionNumber: number) => ({
    LaunchTemplateId: template.id,
    VersionNumber,
    LaunchTemplateData: {
      ImageId: template.imageOf(VersionNumber),
      UserData: template.userDataOf(VersionNumber),
    },
  });
  return [
    operation(DescribeLaunchTemplatesCommand, ({ LaunchTemplateIds = [] }) => ({
      LaunchTemplates: LaunchTemplateIds.map(named).map(({ id, latest }) => ({
        LaunchTemplateId: id,
        DefaultVersionNumber: 1,
        LatestVersionNumber: latest,
      })),
    })),
    operation(DescribeLaunchTemplateVersionsCommand, ({ LaunchTemplateId, Versions = [] }) => {
      const template = named(LaunchTemplateId);
      const numbers = Versions.map((version) => versionOf(template, version));
      return { LaunchTemplateVersions: numbers.map((number) => describe(template, number)) };
    }),
    // EC2 does not check that the image exists. Without a source, a version has only what the call names.
    operation(CreateLaunchTemplateVersionCommand, ({ LaunchTemplateId, ...input }) => {
      const template = named(LaunchTemplateId);
      if (!input.SourceVersion) throw new Error("the new version would lack user data and role");
      const source = versionOf(template, input.SourceVersion);
      const { ClientToken = "", LaunchTemplateData } = input;
      const number =
        template.tokens.get(ClientToken) ??
        template.addVersion(LaunchTemplateData.ImageId ?? template.imageOf(source), source);
      if (ClientToken) template.tokens.set(ClientToken, number);
      return { LaunchTemplateVersion: describe(template, number) };
    }),
    // An id asked for by name and not there is an error; by filter it is just not there.
    operation(DescribeImagesCommand, ({ ImageIds = [], Filters, IncludeDeprecated, Owners }) => {
      const unknown = ImageIds.find((id) => !ec2.images.has(id));
      if (unknown) {
        throw new AwsError("InvalidAMIID.NotFound", `The image id '[${unknown}]' does not exist`);
      }
      const listed = [...ec2.images].filter(([id, { isDeprecated }]) =>
        ImageIds.length > 0 ? ImageIds.includes(id) : IncludeDeprecated || !isDeprecated,
      );
      const owned = listed.filter(([, { owner = "amazon" }]) => Owners?.includes(owner) ?? true);
      const Images = applyFilters(owned, Filters, { "image-id": ([id]) => id }).map(
        ([ImageId, { createdAt, state = "available" as const }]) => ({
          ImageId,
          CreationDate: createdAt.toISOString(),
          State: state,
        }),
      );
      return { Images };
    }),
  ];
}
