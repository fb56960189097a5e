import { expect, test } from "vitest";
import { JobBody, jobOf } from "../../core/clients/nomad/task-groups.ts";
import { overviewOf } from "../../core/services/list.ts";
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

test("status lists a shared name once, as a note that names a job of each namespace", () => {
  const names = [..."abcdef"].map((id) => `blog/${id}`).concat("default/api");
  const rows = rowsOf(Object.fromEntries(names.map((name) => [name, { Name: "api" }])));
  const problems = [...serviceProblems(rows, [], [], new Date(0))];
  expect(problems.filter(({ why }) => why.includes("Consul"))).toMatchObject([
    { isNote: true, tone: "warn", why: expect.stringContaining("blog/a, default/api") },
  ]);
});
