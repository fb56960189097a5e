import { setTimeout as sleep } from "node:timers/promises";
import { EC2Client } from "@aws-sdk/client-ec2";
import { Command } from "commander";
import { createInstanceReader } from "../../core/clients/aws/ec2.ts";
import type { Variables } from "../../core/clients/http/variables.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { explain, UserError } from "../../views/errors.ts";
import { instanceIdOf } from "../../views/node-names.ts";
import { answered, ask } from "../../views/sources/answer.ts";
import { openClient } from "../../views/sources/aws.ts";
import { type Journal, openJournals } from "../../views/sources/journals.ts";
import type { TableConnection } from "../../views/sources/table.ts";
import {
  configOption,
  type DeploymentOptions,
  findDeployment,
  tableOption,
} from "../deployment.ts";
import { print, printEntry, printError, showStatusLine } from "../output.ts";

interface Options extends DeploymentOptions {
  readonly json?: boolean;
  readonly follow?: boolean;
}

/** `drover history`: the journal of a node or a rotation as a timeline. */
export function historyCommand(): Command {
  return new Command("history")
    .description("show what Drover saw and did about a node or a rotation")
    .argument(
      "<name>",
      "an instance id such as i-0123456789abcdef0, Nomad's id of a node, the name of an external node or of a rotation, or the word capacity or first-start",
    )
    .addOption(configOption())
    .addOption(tableOption())
    .option("-f, --follow", "keep printing new entries until the operation has ended")
    .option("--json", "print JSON, one object on each line")
    .addHelpText("after", '\n"*" marks what Drover did, "?" what it would do in the mode observe.')
    .action(history);
}

async function history(given: string, options: Options): Promise<void> {
  const { table, variables } = await findDeployment(options, "read");
  const connection = await table();
  const name = await journalNameOf(given, connection, variables);
  const hasEntries = await follow(openJournals(connection, name), options, () =>
    printError(`there is no history of ${name} yet: waiting for its first entry`),
  );
  if (hasEntries) return;
  const id = InstanceId.safeParse(name).data;
  const instance = id && answered(await ask(() => createInstanceReader(openClient(EC2Client))(id)));
  const why = instance?.group
    ? `it is an instance of ${instance.group}, and Drover has had nothing to do about it`
    : "check the name, and that --config names the right deployment";
  throw new UserError(`there is no history of ${name}: ${why} (old entries are deleted)`);
}

/** Resolves Nomad's id of a node, whole or short, to its instance. A name that has a journal of its own stays. */
async function journalNameOf(
  name: string,
  connection: TableConnection,
  variables: Variables,
): Promise<string> {
  if (!/^[\da-f]{8}(-[\da-f-]*)?$/.test(name)) return name;
  const pages = await Promise.all(openJournals(connection, name).map((journal) => journal.read()));
  if (pages.flat().length > 0) return name;
  return instanceIdOf(name, variables, async () => connection).catch((error: Error) => {
    printError(explain(error));
    return name;
  });
}

const POLL_MILLISECONDS = 1_000;

/**
 * Prints journals as one timeline.
 * @param onEmpty called once if the command has to wait for the first entry.
 * @returns whether there was anything to print.
 */
export async function follow(
  journals: readonly Journal[],
  options: {
    readonly follow?: boolean;
    readonly json?: boolean;
    /** The status line that a terminal shows below the entries while the journals are followed. */
    readonly statusLine?: () => string | undefined;
  },
  onEmpty?: () => void,
): Promise<boolean> {
  let beganAt: Date | undefined;
  for (let polls = 0; ; polls++) {
    const pages = await Promise.all(journals.map((journal) => journal.read()));
    const lines = pages.flat().sort((a, b) => a.at.getTime() - b.at.getTime());
    for (const line of lines) {
      beganAt ??= line.at;
      if (options.json) print(JSON.stringify(line));
      else printEntry({ ...line, who: line.step }, beganAt);
    }
    const isFinished = journals.some((journal, index) => journal.isOver(pages[index] ?? []));
    showStatusLine(isFinished || options.json ? undefined : options.statusLine?.());
    if (!options.follow || isFinished) return beganAt !== undefined;
    if (!beganAt && polls === 0) onEmpty?.();
    await sleep(POLL_MILLISECONDS);
  }
}
