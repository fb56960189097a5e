import { globSync, readdirSync, readFileSync } from "node:fs";
import { basename, join } from "node:path";
import { ASSEMBLY } from "../settings.ts";

/** The properties of the synthesized resources of one type, with their logical `id`. A reference becomes a name. */
export function resources(type: string) {
  return globSync(join(ASSEMBLY, "*.template.json")).flatMap((file) => {
    const text = readFileSync(file, "utf8");
    const written = JSON.parse(text).Resources;
    // The CLI compares the name of the bus with that of the deployment.
    const nameOf = (id) =>
      written[id]?.Type === "AWS::Events::EventBus" ? written[id].Properties.Name : id;
    const { Resources } = JSON.parse(
      text,
      (_key, value) =>
        nameOf(value?.Ref) ??
        value?.["Fn::Base64"] ??
        value?.["Fn::GetAtt"]?.join(".") ??
        value?.["Fn::GetStackOutput"]?.OutputName ??
        value?.["Fn::Join"]?.[1].join?.(value["Fn::Join"][0]) ??
        value,
    );
    const ids = Object.keys(Resources).filter((id) => Resources[id].Type === `AWS::${type}`);
    return ids.map((id) => ({ id, ...Resources[id].Properties }));
  });
}

/** The folder that a deployment would upload under this key. */
export function assetFolder(key: string): string {
  return join(ASSEMBLY, `asset.${basename(key, ".zip")}`);
}

/** The names and texts of the files in that folder. */
export function assetFiles(key: string): [string, string][] {
  const folder = assetFolder(key);
  return readdirSync(folder).map((name) => [name, readFileSync(join(folder, name), "utf8")]);
}

export function userDataOf(group: string): string {
  const { LaunchTemplate } = resources("AutoScaling::AutoScalingGroup").find(
    ({ AutoScalingGroupName }) => AutoScalingGroupName === group,
  );
  return resources("EC2::LaunchTemplate").find(({ id }) => id === LaunchTemplate.LaunchTemplateId)
    .LaunchTemplateData.UserData;
}
