import { expect, it } from "vitest";
import { explainLogError } from "../../views/sources/logs.ts";

const explained = (text: string) =>
  explainLogError(new Error(`GET /v1/client/fs/logs/7daf8e94: Nomad answered 500 (${text})`));

// The errors of yamux for a request during which the server drops a hanging client.
it.each([
  "session shutdown",
  "connection write timeout",
  "session open: session shutdown",
  "rpc error: set mode: session shutdown",
  "EOF",
])("a request for logs that fails with %s names the node", (text) => {
  expect(explained(text)).toMatch(/^its node does not answer/);
});

it.each([
  "No cluster leader",
  "failed to open a streaming connection: session shutdown",
  "rpc error: EOF",
])("the servers' error %s is not blamed on the node", (text) => {
  expect(explained(text)).toBeUndefined();
});
