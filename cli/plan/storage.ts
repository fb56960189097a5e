import type { Config } from "../../core/contracts/config/index.ts";
import { jobsPath } from "../../core/contracts/config/platform.ts";
import { property, resourcesOf, type StackTemplate } from "../deploy/assembly.ts";

/**
 * The configuration with the CSI plugins that the deployed templates have. The deployed configuration is read from the Lambda
 * functions, which are updated before the platform. If a deployment failed between the two, that configuration does not
 * describe the plugins that run.
 */
export function withDeployedPlugins(config: Config, stacks: readonly StackTemplate[]): Config {
  const { name, platform } = config;
  const parameters = resourcesOf(stacks, "SSM::Parameter");
  const [ebs, efs] = ["ebs-node", "efs-node"].map((job): string | undefined => {
    const parameter = parameters.find(
      (each) => property(each, "Name") === `${jobsPath(name)}/${job}`,
    );
    const variables = property(parameter, "Value");
    return typeof variables === "string" ? JSON.parse(variables).pool : undefined;
  });
  const pool = ebs ?? efs;
  if (!platform || !pool) return config;
  const storage = { ...platform.storage, pool, ebs: Boolean(ebs), efs: Boolean(efs) };
  return { ...config, platform: { ...platform, storage } };
}
