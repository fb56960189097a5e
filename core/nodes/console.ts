import { scriptLinesOf } from "../contracts/util/boot-log.ts";
import { quote } from "../contracts/util/text.ts";
import { PortError } from "../engine/ports/index.ts";
import type { Pass } from "./pass.ts";

/** How much of the console's end is kept. */
const LINES = 15;
const MAX_CHARACTERS = 2_000;
const MAX_OWN_CHARACTERS = 700;

/**
 * What the console of an instance says about why it did not come up, without anything that looks like a secret. The
 * last lines of Drover's scripts are there even if the kernel or cloud-init have written much after them.
 */
export async function describeConsole({ ports, instanceId }: Pass): Promise<string> {
  const output = (await ports.compute.consoleOutput(instanceId)) ?? "";
  const end = quote(output, MAX_CHARACTERS).split("\n").slice(-LINES).join("\n");
  if (end === "") return "its console has no output";
  const earlier = scriptLinesOf(output)
    .filter((line) => !end.includes(line))
    .map((line) => line.slice(0, MAX_OWN_CHARACTERS));
  const before = earlier.length > 0 ? ["its scripts wrote:", ...earlier] : [];
  return [...before, "its console ends with:", end].join("\n");
}

/** The text, or why there is none: a failed read must not hold the instance. */
export async function orReason(reading: Promise<string>): Promise<string> {
  try {
    return await reading;
  } catch (error) {
    if (error instanceof PortError) return `it could not be read: ${error.message}`;
    throw error;
  }
}
