import { print, printError } from "./output.ts";
import { hang, messageWidth } from "./wrap.ts";

/** One step of a command that changes an account. A step checks what exists, so it can be repeated. */
export interface Step {
  readonly title: string;
  /** Identifies the step when plans are compared, for a step whose title has counts that can change. @default the title */
  readonly key?: string;
  run(): Promise<void>;
}

export function printSteps(steps: readonly Step[]): void {
  for (const [index, { title }] of steps.entries())
    print(hang(`  ${index + 1}. `, title, messageWidth()));
}

/** Runs the steps in their order. @throws the error of the first that fails. */
export async function runSteps(steps: readonly Step[]): Promise<void> {
  for (const [index, { title, run }] of steps.entries()) {
    print(`\n[${index + 1}/${steps.length}] ${title}`);
    await run().catch((error: unknown) => {
      printError(
        `\nStep ${index + 1} did not finish. Changes made so far are kept, and you can run the command again.`,
      );
      throw error;
    });
  }
}
