import { type App, Stack, Validations } from "aws-cdk-lib";
import { AwsSolutionsChecks } from "cdk-nag";
import type { Config } from "../core/contracts/config/index.ts";
import { DroverCluster } from "./constructs/cluster.ts";
import type { CodeOptions } from "./constructs/function-code.ts";
import { addAutomation, finishStack } from "./stacks/deployment.ts";

export type BuildOptions = CodeOptions;

/**
 * Fills the app with everything a configuration asks for, checked by cdk-nag: synthesis fails on a
 * finding.
 * @returns the stack of the functions.
 * @throws {ConfigError} for a value that AWS or CDK can't take, naming its field.
 */
export function buildApp(app: App, config: Config, { code }: BuildOptions = {}): Stack {
  Validations.of(app).addPlugins(new AwsSolutionsChecks(app));
  const props = { config, code };
  if (config.cluster) return Stack.of(new DroverCluster(app, "Default", props).automation);
  const { stack, services } = addAutomation(app, props);
  if (services) finishStack(services, config);
  return stack;
}
