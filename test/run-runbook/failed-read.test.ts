import { expect, it } from "vitest";
import { OutOfTime } from "../../core/engine/ports/deadline.ts";
import { Roll } from "../../core/rolls/roll.ts";
import { withPart } from "../../lambdas/run-runbook/read.ts";

it("a roll still knows the nodes that it had read before a read timed out, and reads no others", async () => {
  const findNodes = async (id: string) => {
    if (id !== "new") throw new OutOfTime("nomad", "GET /v1/nodes");
    return [{ id }];
  };
  const pass = { ports: { nomad: async () => ({ findNodes }) } };
  let view = { parts: {}, byNode: {} };
  for (const id of ["new", "old"])
    view = await withPart(view, { part: "nomadNode", ids: [id] }, {}, pass);
  const roll = new Roll(view, {}, new Date());
  expect(roll.readEach("nomadNode", ["new"])).toEqual([{ id: "new" }]);
  expect(() => roll.readEach("nomadNode", ["another"])).toThrow(OutOfTime);
});
