import { expect, test } from "vitest";
import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { ZONE } from "../../core/disruption/volumes.ts";
import { whyImageUnfit } from "../../core/rolls/fitness.ts";
import { policiesWith } from "../helpers/intents.ts";

const host = (name: string, zone: string, { properties = {}, ...more } = {}) => ({
  properties: new Map(
    Object.entries({
      ...{ "node.pool": "default", "node.datacenter": "dc1", "node.unique.name": name },
      ...{ "attr.cpu.arch": "amd64", "meta.zone": zone, "meta.role": "web", [ZONE]: zone },
      ...properties,
    }),
  ),
  drivers: ["docker"],
  volumes: ["certs", "data"].map((name) => ({ name, readOnly: false })),
  capacity: { cpu: 1_000, memory: 1_000, disk: 1_000 },
  allocations: [],
  ...more,
});

const ORIGIN = host("one", "a", { drivers: ["docker", "java"] });
const OLD = [ORIGIN, host("two", "a"), host("three", "b")];

/** The new node is in a zone of its own. */
function whyUnfit(group: object, newNode: object, old = OLD) {
  const Tasks = [{ Driver: "docker", Resources: { MemoryMB: 900 } }];
  const body = JobBody.parse({
    Datacenters: ["dc1"],
    TaskGroups: [{ Name: "g", Tasks, ...group }],
  });
  const [taskGroup] = jobOf({ namespace: "default", jobId: "shop" }, body).groups;
  const replica = { name: "shop.g[0]", group: taskGroup, origin: ORIGIN };
  return whyImageUnfit(replica, host("new", "c", newNode), old, policiesWith().disruption);
}

const where = (name: string, RTarget: string) => ({
  Constraints: [{ LTarget: `\${${name}}`, Operand: "=", RTarget }],
});
const volume = (Source: string, ReadOnly: boolean) => ({
  Volumes: { v: { Type: "host", Source, ReadOnly } },
});

test.each([
  ["no healthy driver docker", {}, { drivers: [] }],
  ["no healthy driver docker", where(ZONE, "a"), { drivers: [] }],
  ["attr.cpu.arch", where("attr.cpu.arch", "amd64"), { properties: { "attr.cpu.arch": "arm64" } }],
  ["meta.role", where("meta.role", "web"), { properties: { "meta.role": "batch" } }],
  ["not in datacenter dc1", {}, { properties: { "node.datacenter": "dc2" } }],
  ["no host volume certs", volume("certs", true), { volumes: [] }],
])("an image is unfit: %s", (why, group, newNode) => {
  expect(whyUnfit(group, newNode)).toContain(why);
});

test.each([
  ["the job is pinned by name", where("node.unique.name", "one"), {}],
  ["the job is bound to a zone", where(ZONE, "a"), {}],
  ["the job is bound to a zone by meta", where("meta.zone", "a"), {}],
  ["only one old node has the driver", { Tasks: [{ Driver: "java" }] }, {}],
  ["the instance is small", {}, { capacity: { cpu: 100, memory: 100, disk: 100 } }],
  ["the volume has data, which blocks the drain", volume("data", false), { volumes: [] }],
])("an image is not to blame if %s", (_, group, newNode) => {
  expect(whyUnfit(group, newNode)).toBeUndefined();
  expect(whyUnfit({ ...group, Tasks: [] }, newNode, [ORIGIN])).toBeUndefined();
});

test("one faulty old node does not excuse the image", () => {
  const old = [ORIGIN, host("two", "a", { drivers: [] }), host("three", "b")];
  expect(whyUnfit({}, { drivers: [] }, old)).toBe("no healthy driver docker");
});
