// A setup file. The next file in this process must not inherit the variables that the local stack and the commands set,
// nor pay for models that go on in real time.
import { afterAll, vi } from "vitest";
import { RealClock } from "../../local/clock.ts";

const { at } = RealClock.prototype;
let isOver = false;
RealClock.prototype.at = function (when, action) {
  return at.call(this, when, () => isOver || action());
};

const before = { ...process.env };
afterAll(() => {
  isOver = true;
  RealClock.prototype.at = at;
  vi.unstubAllEnvs();
  for (const name of Object.keys(process.env)) if (!(name in before)) delete process.env[name];
  Object.assign(process.env, before);
});
