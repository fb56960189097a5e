import { expect, it } from "vitest";
import { withDataAdviceOnce } from "../../core/contracts/data-advice.ts";
import { describeBlocker } from "../../core/disruption/moves.ts";

const blocker = (jobId: string) =>
  describeBlocker({
    group: { namespace: "default", jobId, name: "g" },
    ...{ how: "blocked", blocker: "local-data", cause: "host path /srv", isByPolicy: true },
  });
const behind = (job: string) => `${job} (group g) would leave its data behind in host path /srv`;

it("the advice about a single job stays as it is", () => {
  expect(withDataAdviceOnce(blocker("db"))).toBe(blocker("db"));
});

it.each(["db", 'a"} $& (b)'])(
  "the advice stands once, also in joined lists with the job %s",
  (id) => {
    const ofNode = withDataAdviceOnce(`${blocker(id)}, and ${blocker(id)}`);
    expect(withDataAdviceOnce(`${ofNode}; ${blocker("wiki")}`)).toBe(
      `${behind(id)}, and ${behind(id)}; ${behind("wiki")} (move it to a kept volume, EBS or EFS, or have it deleted with the node: add an entry for each job, such as { namespace: "default", job: "wiki", leaveData: true }, to the pool's or group's disruption.rules)`,
    );
  },
);
