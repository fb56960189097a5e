import * as z from "zod";
import { seconds, Text } from "./fields.ts";

/** The script is a part of the configuration, which every function loads. */
const MAX_SCRIPT_KILOBYTES = 16;
export const DEFAULT_SETUP_SECONDS = 300;

export const Script = z
  .string()
  .regex(/^#! ?\//, "must begin with its interpreter, such as #!/bin/bash")
  .refine((text) => !/[\r\0]/.test(text), "must be text with Unix line ends")
  .refine(
    (text) => new TextEncoder().encode(text).length <= MAX_SCRIPT_KILOBYTES * 1_024,
    `is larger than ${MAX_SCRIPT_KILOBYTES} KB: have the script download the rest`,
  );

/** The owner's script for the machines of a pool, or for the servers. */
export const Setup = z
  .strictObject({
    script: Script.optional().describe(`Its text, of at most ${MAX_SCRIPT_KILOBYTES} KB.`),
    scriptFile: Text.optional().describe(
      "The file with that text, relative to the configuration. It is read at synthesis.",
    ),
    // A server has 900 s to join.
    timeoutSeconds: seconds(1, 600)
      .optional()
      .describe(`How long one attempt may take. Without it, ${DEFAULT_SETUP_SECONDS}.`),
  })
  .refine(({ script, scriptFile }) => (script === undefined) !== (scriptFile === undefined), {
    error: "needs either `script` or `scriptFile`",
  })
  .optional()
  .describe(
    "A [script](../tasks/company-account.md#a-setup-script) that runs as root on each new machine, before the agents start.",
  );
export type Setup = NonNullable<z.infer<typeof Setup>>;
