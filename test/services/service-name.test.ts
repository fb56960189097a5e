import { expect, test } from "vitest";
import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { overviewOf } from "../../core/services/list.ts";
import { findSharedNames, sharingOf } from "../../core/services/problems/shared-names.ts";
import { serviceProblems } from "../../views/problems/services.ts";

const Identity = { Audience: ["consul.io"] };

test.each([
  [{ Name: "MyApp", Identity }, ["down", "service-name"]],
  [{ Name: "myapp", Identity }, ["down"]],
  [{ Name: "MyApp", Identity: null }, ["down"]],
  [{ Name: "app-$" + "{NOMAD_META_tier}", Identity }, ["down"]],
])("a group with the service %j and no replica has the problems %j", (service, codes) => {
  const TaskGroups = [{ Name: "web", Count: 1, Tasks: [{ Services: [service] }] }];
  const job = jobOf({ namespace: "default", jobId: "shop" }, JobBody.parse({ TaskGroups }));
  const groups = [{ job, group: job.groups[0], type: "service", allocations: [] }];
  const [{ problems }] = overviewOf({ at: new Date(0), nodes: [], groups }, []).services;
  expect(problems.map(({ code }) => code)).toEqual(codes);
});

const variable = (name: string) => `$\{${name}}`;

/** The rows of jobs, each given as `namespace/job` with its service, and more for its task group. */
function rowsOf(jobs: Record<string, { Name: string; Provider?: string; group?: object }>) {
  const groups = Object.entries(jobs).map(([name, { group, ...service }]) => {
    const [namespace, jobId] = name.split("/");
    const TaskGroups = [{ Name: "web", Count: 1, Services: [service], ...group }];
    const job = jobOf({ namespace, jobId }, JobBody.parse({ TaskGroups }));
    return { job, group: job.groups[0], type: "service", allocations: [] };
  });
  return overviewOf({ at: new Date(0), nodes: [], groups }, []).services;
}

const sharing = (rows) =>
  rows.flatMap(({ problems }) => problems.filter(({ code }) => code === "shared-name"));

test.each([
  ["the same name", { Name: "api", Provider: "consul" }],
  ["the name in capitals", { Name: "API" }],
  ["its job's name", { Name: variable("NOMAD_JOB_NAME") }],
])("a job of another namespace with %s is a problem of both jobs", (_, service) => {
  const rows = rowsOf({ "blog/api": service, "shop/web": { Name: "api" } });
  expect(sharing(rows).map(({ text }) => text)).toEqual([
    expect.stringContaining("api is also registered by shop/web,"),
    expect.stringContaining("api is also registered by blog/api,"),
  ]);
});

test.each([
  ["a prefix", "blog/api", { Name: "blog-api" }],
  ["a job of the same namespace", "shop/green", { Name: "api" }],
  ["Nomad's own registry", "blog/api", { Name: "api", Provider: "nomad" }],
  ["a count of 0", "blog/api", { Name: "api", group: { Count: 0 } }],
  ["a namespace of Consul", "blog/api", { Name: "api", group: { Consul: { Namespace: "blog" } } }],
])("no name is shared with %s", (_, job, service) => {
  expect(sharing(rowsOf({ "shop/api": { Name: "api" }, [job]: service }))).toEqual([]);
});

test.each(["NOMAD_NAMESPACE", "NOMAD_META_team"])("a name with %s is not shared", (name) => {
  const service = { Name: `${variable(name)}-api` };
  expect(sharing(rowsOf({ "blog/api": service, "shop/api": service }))).toEqual([]);
});

test.each([
  ["five other namespaces", "f/x e/x d/x c/x b/x a/x", "a/x", "b/x, c/x, d/x, e/x, f/x"],
  ["six other namespaces", "g/x f/x e/x d/x c/x b/x a/x", "a/x", "b/x, c/x, d/x, e/x, f/x, …"],
  [
    "eight namespaces before its own",
    "i/x h/x g/x f/x e/x d/x c/x b/x a/x",
    "i/x",
    "a/x, b/x, c/x, d/x, e/x, …",
  ],
  ["five jobs of a namespace", "b/5 b/4 b/3 b/2 b/1 a/x", "a/x", "b/1, b/2, b/3, b/4, b/5"],
  [
    "seven jobs of a namespace",
    "b/7 b/6 b/5 b/4 b/3 b/2 b/1 a/x",
    "a/x",
    "b/1, b/2, b/3, b/4, b/5, …",
  ],
  [
    "a namespace behind a crowded one",
    "b/1 b/2 b/3 b/4 b/5 b/6 b/7 c/x a/x",
    "a/x",
    "b/1, c/x, b/2, b/3, b/4, …",
  ],
  ["seven jobs of its own namespace", "a/1 a/2 a/3 a/4 a/5 a/6 a/7 b/x", "a/7", "b/x"],
])("a job that shares a name with %s gets the first jobs of the others", (_, jobs, own, others) => {
  const rows = rowsOf(Object.fromEntries(jobs.split(" ").map((job) => [job, { Name: "api" }])));
  const [{ text }] = sharing(rows.filter((row) => `${row.namespace}/${row.jobId}` === own));
  expect(text).toContain(`api is also registered by ${others}, so requests`);
});

test("the task groups of one job do not crowd other jobs out of the list", () => {
  const groups = ["a/x", ...Array(7).fill("b/1"), "b/2"].map((name) => {
    const [namespace, jobId] = name.split("/");
    return { namespace, jobId, count: 1, consulServices: ["api"] };
  });
  expect(sharingOf(groups[0], findSharedNames(groups)).text).toContain("by b/1, b/2, so requests");
});

test("status lists a shared name once, as a note that names a job of each namespace", () => {
  const names = [..."abcdef"].map((id) => `blog/${id}`).concat("default/api");
  const rows = rowsOf(Object.fromEntries(names.map((name) => [name, { Name: "api" }])));
  const problems = [...serviceProblems(rows, [], [], new Date(0))];
  expect(problems.filter(({ why }) => why.includes("Consul"))).toMatchObject([
    { isNote: true, tone: "warn", why: expect.stringContaining("blog/a, default/api") },
  ]);
});
