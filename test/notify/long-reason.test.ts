import { expect, it } from "vitest";
import { Notifying } from "../helpers/notifying.ts";

const [CAUSE, ADVICE] = ["shop has crashed", "correct its launch template"];
const END = 'run: drover run release-nodes i-1 --reason "updated"';
const names = (count: number) => Array.from({ length: count }, (_, n) => `job-${n}`);

it.each([
  [
    "long lists stand around the advice",
    [
      CAUSE,
      `blocked: ${names(300).join(", ")}`,
      ADVICE,
      `restarted: ${names(300).join(", ")}`,
      END,
    ],
  ],
  ["the reason has very many clauses", [CAUSE, ...names(400), ADVICE, END]],
])("a shortened reason keeps its cause, its advice and its end, if %s", async (_, clauses) => {
  const world = new Notifying();
  const why = clauses.join("; ");
  world.tell("Run", { run: "ROLL-1", runbook: "Roll Group", outcome: "stopped", why });
  await world.clock.advance(60);
  const [message] = world.slack.messages.values();
  const reason = message.lines[1];
  for (const part of [CAUSE, ADVICE, END]) expect(reason).toContain(part);
  expect(reason.length).toBeLessThanOrEqual(1_500);
});

it("reasons that share a message each keep their advice", async () => {
  const world = new Notifying();
  const why = [CAUSE, `blocked: ${names(300).join(", ")}`, ADVICE].join("; ");
  for (const run of ["ROLL-1", "ROLL-2", "ROLL-3"])
    world.tell("Run", { run, runbook: "Roll Group", outcome: "stopped", why });
  await world.clock.advance(120);
  const lines = [...world.slack.messages.values()].flatMap((message) => message.lines);
  expect(lines.filter((line) => line.includes(ADVICE))).toHaveLength(3);
});
