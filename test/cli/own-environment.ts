// A setup file. The local stack and the commands set variables, which the next file in this process must not inherit.
import { afterAll, vi } from "vitest";

const before = { ...process.env };
afterAll(() => {
  vi.unstubAllEnvs();
  for (const name of Object.keys(process.env)) if (!(name in before)) delete process.env[name];
  Object.assign(process.env, before);
});
