import { defineConfig } from "vitest/config";
import { HANG_LIMITS } from "../helpers/wait.ts";
import { IS_MAIN_STORY, STORY } from "./settings.ts";

/** run.ts starts it in the hub of a cluster. */
export default defineConfig({
  test: {
    include: [IS_MAIN_STORY ? "test/machines/story.ts" : `test/machines/${STORY}-story.ts`],
    reporters: "verbose",
    // After a failure, each later step would only wait for its own time limit.
    bail: 1,
    ...HANG_LIMITS,
  },
});
