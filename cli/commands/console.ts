import { Command } from "commander";
import { UserError } from "../../views/errors.ts";
import { describeMissingCredentials } from "../caller.ts";
import {
  busOption,
  checkAccount,
  configOption,
  findConfigured,
  isLocal,
  tableOption,
} from "../deployment.ts";
import { interrupted, print, readPort } from "../output.ts";

interface Options {
  readonly act?: boolean;
  readonly port?: number;
  readonly config?: string;
  readonly table?: string;
  readonly bus?: string;
  readonly json?: boolean;
}

/** `drover console`: serves the web console until it is interrupted. */
export function consoleCommand(): Command {
  return new Command("console")
    .description("show the cluster in a browser: is all well, what is happening, what needs you")
    .option("--act", "allow runbooks to be started from the page (default: read-only)")
    .option("--port <number>", "port on 127.0.0.1 (default: a free one)", readPort)
    .addOption(configOption())
    .addOption(tableOption())
    .addOption(busOption())
    .option("--json", "print the address as JSON")
    .addHelpText(
      "after",
      `
The console runs on this machine, with your AWS credentials. It asks Nomad, Consul and Vault if NOMAD_ADDR,
CONSUL_HTTP_ADDR and VAULT_ADDR are set (see drover nodes --help). It works without them, and says what it
can't see. "drover docs console" lists the permissions.

Each address that it prints lets one browser in.`,
    )
    .action(async (options: Options) => {
      const server = await openConsole(options, process.env);
      const interruption = interrupted();
      if (options.json) print(JSON.stringify({ console: server.address() }));
      else {
        print(`Open the console at ${server.address()}`);
        print(
          `${options.act ? "It can start runbooks." : "It is read-only; --act allows runbooks."} Press Ctrl-C to stop.`,
        );
      }
      await interruption;
      await server.close();
    });
}

/**
 * Finds the deployment that the configuration names, and starts its console.
 * @throws {UserError} if the credentials are for another account, or Drover's table can't be found.
 */
export async function openConsole(options: Options, variables: NodeJS.ProcessEnv) {
  const deployment = await findConfigured(options, options.act ? "change" : "read", variables);
  const { config, file } = deployment;
  // The page is labelled with the configured deployment, so it must not show or change a deployment in another account.
  if (!(await checkAccount(config, file)) && options.act)
    throw new UserError(
      `can't check that your AWS credentials are for account ${config.account}: try again, or start without --act${await describeMissingCredentials()}`,
    );
  const [table, bus] = [await deployment.table(), deployment.bus()];
  // Loaded lazily, since the other commands do not need the console's libraries.
  const { startConsole } = await import("../../console/server/server.ts");
  return startConsole(
    {
      config,
      table,
      bus,
      variables: deployment.variables,
      isLocal: isLocal(variables),
      mayAct: options.act ?? false,
    },
    options.port ?? 0,
    (next) =>
      print(
        options.json
          ? JSON.stringify({ console: next })
          : `A browser has opened the console. For another browser: ${next}`,
      ),
  );
}
