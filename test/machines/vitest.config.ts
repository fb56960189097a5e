import { defineConfig } from "vitest/config";
import { IS_SITE } from "./settings.ts";

/** run.ts starts it in the hub of a cluster. */
export default defineConfig({
  test: {
    include: [IS_SITE ? "test/machines/site-story.ts" : "test/machines/story.ts"],
    reporters: "verbose",
    // After a failure, each later step would only wait for its own time limit.
    bail: 1,
    testTimeout: 900_000,
    hookTimeout: 900_000,
  },
});
