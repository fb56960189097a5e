import { expect, test } from "vitest";
import { firstDifference, haveSameRequests } from "./difference.ts";

const line = (request, input = {}, at = "00:00") => JSON.stringify([at, request, input]);
const [nodes, jobs] = [line("GET nomad/v1/nodes"), line("GET nomad/v1/jobs")];
const put = (Item) => line("Put", { Item });
const later = (request) => line(request, {}, "00:01");

test.each([
  ["concurrent reads in another order", [nodes, jobs], [jobs, nodes], false],
  ["keys in another order", [put({ a: 1, b: 2 })], [put({ b: 2, a: 1 })], false],
  ["a field that is ignored", [put({ a: 1 })], [put({ a: 1, added: true })], false],
  ["another field", [put({ a: 1 })], [put({ a: 1, b: 2 })], true],
  ["another value", [put({ a: 1 })], [put({ a: 2 })], true],
  ["writes in another order", [put({ a: 1 }), put({ a: 2 })], [put({ a: 2 }), put({ a: 1 })], true],
  ["a read that moves past a write", [nodes, put({})], [put({}), nodes], true],
  ["a read at another time", [nodes], [later("GET nomad/v1/nodes")], true],
  ["one request more", [nodes], [nodes, nodes], true],
])("recordings with %s", (_what, before, after, differ) => {
  expect(firstDifference(before, after, ["added"]) !== undefined).toBe(differ);
});

test.each([
  ["in another order", [put({ a: 2 }), put({ a: 1 })], true],
  ["with another value", [put({ a: 1 }), put({ a: 3 })], false],
  ["with one missing", [put({ a: 1 })], false],
])("writes at one moment %s", (_what, after, isSame) => {
  expect(haveSameRequests([put({ a: 1 }), put({ a: 2 })], after)).toBe(isSame);
});
