import { expect, it } from "vitest";
import { explainLogError } from "../../views/sources/logs.ts";

const explained = (text: string) =>
  explainLogError(new Error(`GET /v1/client/fs/logs/7daf8e94: Nomad answered 500 (${text})`));

// The errors of yamux for a request during which the server drops a hanging client.
it.each(["session shutdown", "connection write timeout", "EOF"])(
  "a request for logs that fails with %s names the node",
  (text) => {
    expect(explained(text)).toMatch(/^its node does not answer/);
  },
);

it("another error of the servers is not blamed on the node", () => {
  expect(explained("No cluster leader")).toBeUndefined();
});
