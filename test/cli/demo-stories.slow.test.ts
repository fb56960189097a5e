import { expect, it } from "vitest";
import { STORIES } from "../../local/demo/stories.ts";
import { gateRow } from "../helpers/gate.ts";
import { fastDemo } from "./fast-demo.ts";

// demo.slow.test.ts plays these two, and reads their timelines.
const { join: _join, rotate: _rotate, ...others } = STORIES;

it.each(gateRow(Object.keys(others)))("the demo's story %s goes as it expects", async (story) => {
  const { code, stdout, stderr } = await fastDemo("--story", story);
  expect(code, stdout + stderr).toBe(0);
});
