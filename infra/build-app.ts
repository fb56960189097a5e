import { join } from "node:path";
import {
  Annotations,
  type App,
  CfnResource,
  CfnWaitConditionHandle,
  Stack,
  Tags,
  Validations,
} from "aws-cdk-lib";
import { AwsSolutionsChecks } from "cdk-nag";
import { type Config, endpointsOf, functionsOf } from "../lambdas/contracts/config/index.ts";
import { addressWarnings } from "../lambdas/contracts/config/mistakes.ts";
import { FUNCTIONS, type FunctionName } from "../lambdas/contracts/functions.ts";
import { bundle } from "./bundle.ts";
import { missingSettings } from "./missing-settings.ts";
import { AutomationStack } from "./stacks/automation-stack.ts";
import { BackupStack } from "./stacks/backup-stack.ts";
import { FoundationStack } from "./stacks/foundation-stack.ts";
import { ImagesStack } from "./stacks/images-stack.ts";
import { PoolsStack, ServersStack } from "./stacks/machine-stacks.ts";
import { NetworkStack } from "./stacks/network-stack.ts";
import { PlatformStack } from "./stacks/platform-stack.ts";

export interface BuildOptions {
  /** The module of a function. @default `lambdas/<name>/index.ts` */
  readonly entry?: (name: FunctionName) => string;
}

/**
 * Fills the app with everything a configuration asks for, checked by cdk-nag: synthesis fails on a
 * finding.
 * @throws {ConfigError} for a value that AWS or CDK can't take, naming its field.
 */
export async function buildApp(
  app: App,
  config: Config,
  { entry = (name) => `lambdas/${name}/index.ts` }: BuildOptions = {},
): Promise<AutomationStack> {
  const bundleFunction = async (name: FunctionName) => {
    const folder = join(app.outdir, "bundles", name);
    await bundle(entry(name), folder, { config, files: FUNCTIONS[name].files });
    return [name, folder] as const;
  };
  const folders = await Promise.all(functionsOf(config).map(bundleFunction));
  const props = (name: string, description: string) => ({
    stackName: `${config.name}-${name}`,
    description: `Drover: ${description}`,
    env: { account: config.account, region: config.region },
    terminationProtection: config.cluster?.terminationProtection,
  });
  const { cluster } = config;
  const made =
    cluster?.network &&
    new NetworkStack(app, "Network", {
      ...props("network", "the network of a cluster"),
      network: cluster.network,
      apis: endpointsOf(config),
    });
  const foundation =
    cluster &&
    new FoundationStack(app, "Foundation", {
      ...props("foundation", "what outlives the machines of a cluster"),
      config,
      vpc: made?.vpc,
    });
  const automation = new AutomationStack(app, "Automation", {
    ...props(
      "automation",
      "joins, drains, heals and registers the nodes of a Nomad cluster, and rotates its tokens",
    ),
    config,
    code: new Map(folders),
    foundation,
    vpc: made?.vpc,
  });
  for (const [field, text] of missingSettings(config)) {
    Annotations.of(automation).addWarningV2(`drover:${field}`, text);
  }
  for (const text of addressWarnings(config))
    Annotations.of(automation).addWarningV2("drover:address", text);
  const platformProps = props("platform", "the services on top of a cluster");
  const services =
    config.platform &&
    new PlatformStack(app, "Platform", {
      ...platformProps,
      submitterArn: automation.roleArnOf("submit-jobs"),
      alarms: automation.alarms,
      config,
      foundation,
    });
  // Its function has the job files that go with the platform's variables.
  services?.addStackDependency(automation);
  if (cluster && foundation) {
    const machines = { config: { ...config, cluster }, foundation };
    const backup = new BackupStack(app, "Backup", {
      ...props("backup", "the snapshots of a cluster, and their test"),
      ...machines,
    });
    const servers = new ServersStack(app, "Servers", {
      ...props("servers", "the servers of Nomad, Consul and Vault"),
      ...machines,
    });
    const pools = new PoolsStack(app, "Pools", {
      ...props("pools", "the Nomad clients"),
      platform: services?.platform,
      ...machines,
    });
    // A stack that leaves the app stays in AWS. These two stay in the app, so that a deployment empties them.
    const images = props("images", "builds machine images");
    if (cluster.images) new ImagesStack(app, "Images", { ...images, ...machines });
    else new Stack(app, "Images", images).addStackDependency(foundation);
    if (!services) new Stack(app, "Platform", platformProps).addStackDependency(pools);
    // Their hooks hold instances until Drover lets them in.
    servers.addStackDependency(automation);
    // New servers are not set up until it is certain that there is no snapshot.
    servers.addStackDependency(backup);
    pools.addStackDependency(servers);
  }
  for (const stack of app.node.children.filter(Stack.isStack)) keepIfEmpty(stack);
  Tags.of(app).add("drover:deployment", config.name);
  Validations.of(app).addPlugins(new AwsSolutionsChecks(app));
  return automation;
}

/** The CDK deletes a stack without resources, which termination protection refuses. This resource does nothing. */
function keepIfEmpty(stack: Stack): void {
  if (stack.node.findAll().some(CfnResource.isCfnResource)) return;
  new CfnWaitConditionHandle(stack, "Empty");
}
