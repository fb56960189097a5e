import middy from "@middy/core";
import { expect, it } from "vitest";
import { VirtualClock } from "../../local/clock.ts";
import { Delays } from "../../local/delays.ts";
import { LambdaModel } from "../../local/lambda.ts";

it("middy's timeout runs in virtual time, so a busy host ends no invocation", async () => {
  const clock = new VirtualClock();
  const lambda = new LambdaModel(clock, new Delays(clock));
  const errors = [];
  const handler = middy()
    .onError(({ error }) => void errors.push(error.name))
    .handler(() => new Promise(() => {}));
  const invoke = lambda.deploy("sweep", () => handler);
  clock.in(0, () => invoke({ Records: [] }));
  await clock.advance(900);
  expect(errors).toEqual(["TimeoutError"]);
  expect(lambda.invocations).toMatchObject([{ timedOut: true }]);
});
