import { defineConfig } from "vitest/config";

/** run.ts starts it in the hub of a cluster. */
export default defineConfig({
  test: {
    include: ["test/machines/story.ts"],
    reporters: "verbose",
    // After a failure, each later step would only wait for its own time limit.
    bail: 1,
    testTimeout: 900_000,
    hookTimeout: 900_000,
  },
});
