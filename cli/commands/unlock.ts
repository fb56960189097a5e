import { Command } from "commander";
import { breakLease, describeLease } from "../deploy/lease.ts";
import { configOption, type DeploymentOptions, findConfigured } from "../deployment.ts";
import { print } from "../output.ts";

/** `drover unlock`: breaks the lease of a deploy, destroy, restore or drill. */
export function unlockCommand(): Command {
  return new Command("unlock")
    .description("break the lease of a deploy, destroy, restore or drill")
    .argument(
      "<id>",
      "the lease's id, as shown by drover status or by the command that was refused",
    )
    .addOption(configOption())
    .addHelpText(
      "after",
      `
A lease ends by itself two minutes after a crash. Break it if its holder hangs, or if you can't wait. The holder stops
before its next step, but CloudFormation finishes the stack that it is updating.`,
    )
    .action(async (id: string, options: DeploymentOptions) => {
      const { config } = await findConfigured(options, "change");
      const broken = await breakLease(config, id);
      print(
        broken ? `The lease is broken: ${describeLease(broken)}.` : `${config.name} is not locked.`,
      );
    });
}
