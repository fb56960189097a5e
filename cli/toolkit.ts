import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempDisposableSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { dirname, extname, join, resolve } from "node:path";
import cdk from "../cdk.json" with { type: "json" };

const APP = new URL(`../bin/app${extname(import.meta.filename)}`, import.meta.url);

/** The CDK's own command line, set up for Drover's app. */
export interface Toolkit {
  /** The toolkit's temporary working directory. */
  readonly folder: string;
  /** Runs the toolkit on this terminal. @returns the exit code. */
  run(args: readonly string[], options?: RunOptions): Promise<number>;
}

interface RunOptions {
  /** More environment variables. */
  readonly variables?: NodeJS.ProcessEnv;
  /** Shows the toolkit's output only if it fails. */
  readonly isQuiet?: boolean;
  /** Kills the toolkit when aborted. */
  readonly signal?: AbortSignal | undefined;
}

/**
 * Lets `work` run the toolkit for a configuration file. The toolkit runs in a temporary folder, since the cdk.json of the
 * user's project is for another app, and its feature flags could replace Drover's resources.
 */
export async function withToolkit<Result>(
  file: string,
  work: (toolkit: Toolkit) => Promise<Result>,
): Promise<Result> {
  using temporary = mkdtempDisposableSync(join(tmpdir(), "drover-cdk-"));
  const folder = temporary.path;
  // Use a wrapper file: the toolkit runs the app through a shell, which would interpret special characters in the app's path.
  writeFileSync(join(folder, "app.mjs"), `import ${JSON.stringify(APP.href)};\n`);
  const context = { ...cdk.context, config: resolve(file) };
  const settings = { ...cdk, app: `"${process.execPath}" app.mjs`, context };
  writeFileSync(join(folder, "cdk.json"), JSON.stringify(settings));
  return await work({ folder, run: (args, options) => run(folder, args, options) });
}

/** Variables with a path that may be relative to the user's working directory. */
const PATH_VARIABLES = [
  "AWS_CA_BUNDLE",
  "AWS_CONFIG_FILE",
  "AWS_SHARED_CREDENTIALS_FILE",
  "AWS_WEB_IDENTITY_TOKEN_FILE",
  "NODE_EXTRA_CA_CERTS",
];

async function run(
  cwd: string,
  args: readonly string[],
  { variables, isQuiet, signal }: RunOptions = {},
): Promise<number> {
  const env: NodeJS.ProcessEnv = {
    CDK_DISABLE_CLI_TELEMETRY: "true",
    // Drover brings its own toolkit, so the advice to install a newer one would not help.
    CDK_DISABLE_VERSION_CHECK: "true",
    ...process.env,
    ...variables,
  };
  for (const name of PATH_VARIABLES) {
    const path = env[name];
    if (path && !path.startsWith("~")) env[name] = resolve(path);
  }
  const home = dirname(createRequire(import.meta.url).resolve("aws-cdk/package.json"));
  const child = spawn(process.execPath, [join(home, "bin", "cdk"), ...args], {
    cwd,
    env,
    stdio: isQuiet ? ["inherit", "pipe", "pipe"] : "inherit",
  });
  const output: Buffer[] = [];
  for (const stream of [child.stdout, child.stderr])
    stream?.on("data", (data) => output.push(data));
  // Forward signals and wait for the toolkit to exit, so that it can't keep deploying in the background.
  const forwardSignal = (name: NodeJS.Signals) => child.kill(name);
  const abort = () => child.kill();
  signal?.addEventListener("abort", abort);
  process.on("SIGINT", forwardSignal).on("SIGTERM", forwardSignal);
  try {
    const [code] = await once(child, "close");
    if (code !== 0) process.stderr.write(Buffer.concat(output));
    return code ?? 1;
  } finally {
    process.off("SIGINT", forwardSignal).off("SIGTERM", forwardSignal);
    signal?.removeEventListener("abort", abort);
  }
}
