import { expect, it } from "vitest";
import { JobBody, jobOf } from "../../../core/clients/nomad/task-groups.ts";

function groupWith(task, group = {}, job = {}) {
  const body = JobBody.parse({ ...job, TaskGroups: [{ Name: "g", Tasks: [task], ...group }] });
  return jobOf({ namespace: "default", jobId: "shop" }, body).groups[0];
}

function volumeOfType(type) {
  const driver_config = [{ name: "local", options: [{ type }] }];
  return { mount: [{ type: "volume", source: "media", volume_options: [{ driver_config }] }] };
}

it.each([
  ["docker", [true], []],
  ["docker", [true, false], ["host volume certs"]],
  ["docker", [], ["host volume certs"]],
  ["raw_exec", [true], ["host volume certs"]],
])("a host volume that a %s task mounts with read_only %j", (Driver, flags, localData) => {
  const VolumeMounts = flags.map((ReadOnly) => ({ Volume: "v", ReadOnly }));
  const Volumes = { v: { Type: "host", Source: "certs" } };
  expect(groupWith({ Driver, VolumeMounts }, { Volumes }).localData).toEqual(localData);
});

it.each([
  ["docker", { volumes: ["/srv/notes:/notes"] }, ["host path /srv/notes"]],
  ["docker", { volumes: ["/srv/notes:/notes:rw,z"] }, ["host path /srv/notes"]],
  ["docker", { volumes: ["/srv/notes:/notes:z,ro"] }, []],
  ["docker", { volumes: ["/var/run/docker.sock:/var/run/docker.sock", "/opt/a.sock:/a.sock"] }, []],
  ["docker", { volumes: ["/etc/localtime:/etc/localtime", "/dev/dri:/dev/dri"] }, []],
  ["docker", { volumes: ["/devices:/d"] }, ["host path /devices"]],
  ["docker", { volumes: ["local/conf:/conf", "../alloc/data:/data", "data:/data"] }, []],
  ["docker", { volumes: [`\${NOMAD_ALLOC_DIR}/data:/data`] }, []],
  ["docker", { volumes: [`\${meta.data}:/data`] }, [`host path \${meta.data}`]],
  ["docker", { volumes: ["../../../data:/data"] }, ["host path ../../../data"]],
  ["docker", { volumes: ["db:/db", "local/a:/a"], volume_driver: "local" }, ["Docker volume db"]],
  ["docker", { mount: [{ source: "db", target: "/db" }] }, ["Docker volume db"]],
  ["docker", { mounts: [{ type: "bind", source: "/srv", readonly: false }] }, ["host path /srv"]],
  ["docker", { mount: [{ type: "bind", source: "/srv", readonly: true }] }, []],
  [
    "docker",
    { mount: [{ type: "bind", source: "local" }, { type: "tmpfs" }, { target: "/a" }] },
    [],
  ],
  [
    "podman",
    { volumes: ["/srv:/srv", "db:/db", "local:/l"] },
    ["host path /srv", "Podman volume db"],
  ],
  ["docker", { mount: { source: "db" } }, ["Docker volume db"]],
  ["docker", { volumes: [{}, "/a:/a"] }, ["a mount that Drover can't read", "host path /a"]],
  ...[
    "/etc/ssl/certs",
    "/etc/resolv.conf",
    "/opt/tls/site.pem",
    "/tmp",
    "/var/log",
    "/lib/modules",
  ].map((path) => ["docker", { volumes: [`${path}:/a`] }, []]),
  ...["/tmp/postgres", "/var/log/audit", "/etc/letsencrypt", "/run/../srv"].map((path) => [
    "docker",
    { volumes: [`${path}:/a`] },
    [`host path ${path}`],
  ]),
  ["docker", volumeOfType("nfs"), []],
  ["docker", volumeOfType("ext4"), ["Docker volume media"]],
  ["exec", { volumes: ["/srv:/srv"] }, []],
  ["other", { volumes: { of: "another shape" } }, []],
])("the local data of a %s task with %j", (Driver, Config, localData) => {
  expect(groupWith({ Driver, Config }).localData).toEqual(localData);
});

it.each([
  [{}, {}, {}],
  [{ drover_surge: "true" }, {}, { singleReplica: "surge" }],
  [{}, { drover_surge: "1" }, { singleReplica: "surge" }],
  [{ drover_surge: "false" }, { drover_single_replica: "auto" }, { singleReplica: "block" }],
  [{ drover_single_replica: "restart", drover_surge: "true" }, {}, { singleReplica: "restart" }],
  [{ drover_single_replica: "restrat" }, {}, { singleReplica: "block" }],
  [
    { drover_leave_data: "false" },
    { drover_leave_data: "true", drover_keep_node: "true" },
    { leaveData: false, keepNode: true },
  ],
])("the meta %j of a group and %j of its job override the policy", (Meta, ofJob, overrides) => {
  expect(groupWith({}, { Meta }, { Meta: ofJob }).overrides).toEqual(overrides);
});

const template = (EmbeddedTmpl) => ({ Templates: [{ EmbeddedTmpl }] });

it.each([
  [{ Services: [{ Provider: "nomad" }] }, []],
  [{ Services: [{ Provider: "consul" }], Vault: {} }, ["consul", "vault"]],
  [template('{{ range service "db" }}'), ["consul"]],
  [template('{{- $url := key "url" }}'), ["consul"]],
  [template('{{ range nomadService "db" }} the key is here'), []],
])("a task with %j needs %j", (task, needs) => {
  expect(groupWith(task).needs).toEqual(needs);
});
