import { expect, it } from "vitest";
import { createCheckSampler } from "../../core/services/sampling.ts";

it.each([0, 1, 2, 3, 4, 5])(
  "a standby that takes over after %i minutes is seen as ready in the next list",
  async (minutes) => {
    const changedAt = new Date(0);
    const running = { desiredStatus: "run", clientStatus: "running", changedAt };
    const allocations = ["first", "second"].map((id) => ({ ...running, id, nodeId: id }));
    const group = { namespace: "default", jobId: "queue", name: "g", checkedBy: "nomad" };
    let [minute, leader] = [0, "first"];
    const nomad = { checkResult: async (_job, id) => (id === leader ? "passing" : "unready") };
    const sample = createCheckSampler(() => minute * 60_000, 0);
    const list = () => sample({ nomad }, [{ group, allocations }], new Date(++minute * 60_000));

    for (let count = 0; count <= minutes; count++) await list();
    leader = "second";
    await list();
    expect(allocations[1].checks).toEqual({ kind: "passing" });
  },
);

it("a task group in trouble is read although the turns of the others use up the time", async () => {
  const running = { desiredStatus: "run", clientStatus: "running", changedAt: new Date(0) };
  const services = Array.from({ length: 90 }, (_, n) => ({
    group: { namespace: "default", jobId: `job-${n}`, name: "g", checkedBy: "nomad" },
    allocations: ["a", "b"].map((replica) => ({ ...running, id: `${n}${replica}`, nodeId: "n" })),
  }));
  const short = { namespace: "default", jobId: "job-0", group: "g", healthy: 0, desired: 2 };
  let milliseconds = 0;
  async function checkResult() {
    await Promise.resolve();
    milliseconds += 200;
    return "passing";
  }
  const at = new Date(60_000);
  const sample = createCheckSampler(() => milliseconds, 0);
  await sample({ nomad: { checkResult } }, services, at, { at, services: [short] });

  expect(services[0].allocations.map(({ checks }) => checks.kind)).toEqual(["passing", "passing"]);
});
