import { scriptLinesOf } from "../contracts/util/boot-log.ts";
import { quote } from "../contracts/util/text.ts";
import { PortError } from "../engine/ports/index.ts";
import type { Pass } from "./pass.ts";

/** How much of the end of the console output is kept. */
const LINES = 15;
const MAX_CHARACTERS = 2_000;
const MAX_SCRIPT_LINE_CHARACTERS = 700;

/**
 * The end of an instance's console output, with secrets redacted, to explain a failed boot. Includes the last lines of
 * Drover's scripts, even if the kernel or cloud-init has written much after them.
 */
export async function describeConsole({ ports, instanceId }: Pass): Promise<string> {
  const output = (await ports.compute.consoleOutput(instanceId)) ?? "";
  const end = quote(output, MAX_CHARACTERS).split("\n").slice(-LINES).join("\n");
  if (end === "") return "its console has no output";
  const earlier = scriptLinesOf(output)
    .filter((line) => !end.includes(line))
    .map((line) => line.slice(0, MAX_SCRIPT_LINE_CHARACTERS));
  const before = earlier.length > 0 ? ["its scripts wrote:", ...earlier] : [];
  return [...before, "its console ends with:", end].join("\n");
}

/** Returns the text, or the error message if the read fails. A failed read must not delay the instance. */
export async function orErrorMessage(reading: Promise<string>): Promise<string> {
  try {
    return await reading;
  } catch (error) {
    if (error instanceof PortError) return `it could not be read: ${error.message}`;
    throw error;
  }
}
