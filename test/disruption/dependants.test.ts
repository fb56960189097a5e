import { expect, test } from "vitest";
import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { PLATFORM_NAMESPACE } from "../../core/contracts/config/platform.ts";
import {
  dependantsIn,
  describeRestarts,
  upstreamJobsIn,
} from "../../core/disruption/dependants.ts";

function groupOf(jobId: string, group: object, namespace = "default") {
  const body = JobBody.parse({ TaskGroups: [{ Name: "g", Count: 2, ...group }] });
  return jobOf({ namespace, jobId }, body).groups[0];
}

const registering = (Name: string, Provider: string) => ({ Services: [{ Name, Provider }] });
const reading = (EmbeddedTmpl: string, template = {}, task = {}) => ({
  Tasks: [{ Templates: [{ EmbeddedTmpl, ChangeMode: "restart", ...template }], ...task }],
});

const DB = groupOf("db", registering("Postgres", "consul"));
const API = groupOf("api", registering(`\${NOMAD_JOB_NAME}`, "nomad"));
const READS_DB = '{{ range service "postgres" }}';
const upstreamsOf = (shop) => upstreamJobsIn([DB, API, shop])(shop);

test.each([
  [READS_DB, ["db"]],
  ['{{- with service "primary.v1.POSTGRES@eu~_agent|passing,warning" -}}', ["db"]],
  ['{{ $all := (service `postgres?peer=a`) }}{{ range nomadService "api" }}', ["db", "api"]],
  ['{{ range connect "postgres" }}', ["db"]],
  ['{{ range nomadService 1 $id "api" }}', ["api"]],
  ['{{ range nomadService 2 (env "NOMAD_ALLOC_ID") "http.api" }}', ["api"]],
  ['{{ range service "api" }}{{ range nomadService "postgres" }}', []],
  ['{{ range service "postgres-exporter" }}{{ range service "postgres.other" }}', []],
  ['{{ env "A" }}\nservice "postgres" { port = 5432 }', []],
  ['{{/* service "postgres" */}}{{ key "service/postgres" }}', []],
  ["{{ range services }}{{ range service .Name }}", []],
])("the template %s restarts with %j", (text, jobs) => {
  expect(upstreamsOf(groupOf("shop", reading(text)))).toEqual(jobs);
});

test.each([
  [
    "other delimiters",
    reading('[[ service "postgres" ]]', { LeftDelim: "[[", RightDelim: "]]" }),
    1,
  ],
  ["a sidecar", reading(READS_DB, {}, { Lifecycle: { Hook: "prestart", Sidecar: true } }), 1],
  ["a task that has ended", reading(READS_DB, {}, { Lifecycle: { Hook: "prestart" } }), 0],
  ["a template that renders once", reading(READS_DB, { Once: true }), 0],
  ["a script", reading(READS_DB, { ChangeMode: "script" }), 0],
  ["no replica", { ...reading(READS_DB), Count: 0 }, 0],
  ["another namespace of Consul", { ...reading(READS_DB), Consul: { Namespace: "a" } }, 0],
])("a task group with %s", (_, group, count) => {
  expect(upstreamsOf(groupOf("shop", group))).toHaveLength(count);
});

test("Nomad's namespaces keep its own services apart, but not Consul's", () => {
  const both = reading(`${READS_DB}{{ range nomadService "api" }}`);
  expect(upstreamsOf(groupOf("shop", both, "staging"))).toEqual(["db"]);
});

test("replicas that look each other up restart together", () => {
  const peers = { ...registering("peer", "consul"), ...reading('{{ service "peer" }}') };
  expect(upstreamsOf(groupOf("store", peers))).toEqual(["store"]);
  expect(upstreamsOf(groupOf("store", { ...peers, Count: 1 }))).toEqual([]);
});

test("the platform's Grafana may restart", () => {
  expect(upstreamsOf(groupOf("grafana", reading(READS_DB), PLATFORM_NAMESPACE))).toEqual([]);
});

test("without a list of services, only a task group without services is known to restart nothing", () => {
  expect(describeRestarts(DB, undefined)).toContain("no current list");
  expect(describeRestarts(groupOf("worker", {}), undefined)).toBeUndefined();
});

test("a task group that the list lacks is not known to restart nothing", () => {
  const dependants = dependantsIn([{ namespace: "default", jobId: "db", group: "g" }]);
  expect(describeRestarts(DB, dependants)).toBeUndefined();
  expect(describeRestarts(API, dependants)).toContain("no current list");
});

test("a long template takes no long time", () => {
  const began = performance.now();
  groupOf("shop", reading(`{{ ${'service 1 "a.a.a.a'.repeat(50_000)}`));
  expect(performance.now() - began).toBeLessThan(2_000);
});
