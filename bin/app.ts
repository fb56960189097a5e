import { App } from "aws-cdk-lib";
import { failWith } from "../cli/output.ts";
import { buildApp } from "../infra/build-app.ts";
import { readConfigFile } from "../lambdas/contracts/config/file.ts";
import { ConfigError } from "../lambdas/contracts/config/index.ts";

function main(): void {
  const app = new App();
  const path: unknown = app.node.tryGetContext("config");
  if (typeof path !== "string" || path === "") {
    throw new ConfigError(
      "no configuration: pass its path with -c config=PATH, such as " +
        "`npx cdk synth -c config=examples/drover.yaml`; examples/ has samples to start from",
    );
  }
  buildApp(app, readConfigFile(path));
  app.synth();
}

try {
  main();
} catch (error) {
  failWith(error);
}
