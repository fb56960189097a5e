import { App } from "aws-cdk-lib";
import { failWith } from "../cli/output.ts";
import { readConfigFile } from "../core/contracts/config/file.ts";
import { ConfigError } from "../core/contracts/config/index.ts";

async function main(): Promise<void> {
  const app = new App();
  const path: unknown = app.node.tryGetContext("config");
  if (typeof path !== "string" || path === "") {
    throw new ConfigError(
      "no configuration: pass its path with -c config=PATH, such as " +
        "`npx cdk synth -c config=examples/drover.yaml`; examples/ has samples to start from",
    );
  }
  const config = readConfigFile(path);
  // The CDK's modules take seconds to load, for which a wrong configuration need not wait.
  const { buildApp } = await import("../infra/build-app.ts");
  buildApp(app, config);
  app.synth();
}

await main().catch(failWith);
