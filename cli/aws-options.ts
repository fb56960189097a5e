import type { Command } from "commander";

let region: string | undefined;

/**
 * Adds `--profile` and `--region` to all commands, as in the AWS CLI. Both set environment variables, which the SDK
 * and child processes read.
 */
export function addAwsOptions(program: Command): void {
  region = undefined;
  program
    .option("--profile <name>", "the AWS profile (default: $AWS_PROFILE)")
    .option("--region <name>", "the AWS Region, if no configuration names it")
    .on("option:profile", (name: string) => {
      process.env.AWS_PROFILE = name;
      // Child processes would prefer access keys in the environment to the profile.
      for (const key of ["ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN"]) {
        delete process.env[`AWS_${key}`];
      }
    })
    .on("option:region", (name: string) => {
      region = name;
      process.env.AWS_REGION = name;
    });
}

/** The value of `--region`. */
export function regionOption(): string | undefined {
  return region;
}

/** The arguments after any leading `--profile` and `--region`. */
export function withoutAwsOptions(args: readonly string[]): readonly string[] {
  const option = /^--(?:profile|region)(=|$)/.exec(args[0] ?? "");
  return option ? withoutAwsOptions(args.slice(option[1] ? 1 : 2)) : args;
}
