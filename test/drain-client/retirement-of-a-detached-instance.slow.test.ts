// In a full pool, Drover asks for the replacement before the drain. Auto Scaling replaces no instance that has left its group.
import { expect, it, vi } from "vitest";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { CLIENTS, twinPool } from "../helpers/twin-pool.ts";

it("no terminate hook is awaited for an instance that is detached just before the request", async () => {
  const pool = await twinPool({ jobs: () => [{ id: "wiki" }], isFull: true });
  const { aws, clock, id } = pool;
  const { autoScaling } = aws;
  const setHealth = autoScaling.setInstanceHealth.bind(autoScaling);
  const request = vi.spyOn(autoScaling, "setInstanceHealth").mockImplementation((...args) => {
    autoScaling.group(CLIENTS).members.delete(id);
    setHealth(...args);
  });
  aws.ec2.schedule(id, { code: "instance-retirement", notBefore: addSeconds(clock.now(), 960) });
  await clock.advance(120);
  expect(request).toHaveBeenCalled();
  expect(pool.history()).not.toContain("drained at the terminate hook");
  expect(pool.history()).toContain("a node may soon join or be uncordoned");
});
