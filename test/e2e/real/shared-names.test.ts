// Jobs on a real Nomad register services in a real Consul, which does not know their namespaces.
import { expect, it, onTestFinished } from "vitest";
import { drover } from "../../cli/in-process.ts";
import { startRealConsul } from "../../contract-suites/consul/real-consul.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import { startCliWorld } from "../../helpers/cli.ts";
import { program } from "../machinery/programs.ts";
import { createDroversToken } from "../world/pools.ts";

const variable = (name: string) => `$\{${name}}`;

it("status names both jobs that register one name from two namespaces, and none that share a name within a namespace", async () => {
  const consul = await startRealConsul({ bin: program("consul") });
  onTestFinished(() => consul.stop());
  const agent = {
    address: new URL(consul.address).host,
    token: consul.managementToken,
  };
  const clients = [{ instanceId: "i-00000000000a0a001", consul: agent }];
  const nomad = await startRealNomad({ bin: program("nomad"), clients });
  onTestFinished(() => nomad.stop());
  Object.assign(process.env, {
    AWS_REGION: "eu-central-1",
    AWS_ACCESS_KEY_ID: "local",
    AWS_SECRET_ACCESS_KEY: "local",
  });
  const world = await startCliWorld();
  onTestFinished(() => world.stop());

  const shell = {
    ...world.environment,
    DROVER_CONFIG_FILE: "examples/attach.yaml",
    NOMAD_ADDR: nomad.address,
    NOMAD_TOKEN: await createDroversToken(nomad),
  };
  const printed = async (...args: string[]) =>
    (await drover(args, shell)).stdout.replace(/\s+/g, " ");
  const run = (Namespace: string, id: string, Name: string) => {
    const { Job } = jobBody({ id, group: { Services: [{ Name, Provider: "consul" }] } });
    return operator(nomad, "POST", "/v1/jobs", { Job: { ...Job, Namespace } });
  };
  const replicasOf = (name: string) => async () => {
    const headers = { "X-Consul-Token": consul.managementToken };
    return (await fetch(`${consul.address}/v1/catalog/service/${name}`, { headers })).json();
  };
  for (const Name of ["blog", "shop"]) await operator(nomad, "POST", "/v1/namespace", { Name });

  await run("shop", "blue", "web");
  await run("shop", "green", "web");
  await run("shop", "api", variable("JOB"));
  await expect.poll(replicasOf("web")).toHaveLength(2);
  await expect.poll(() => printed("services")).toContain("3 task groups");
  expect(await printed("status")).not.toContain("service name");

  await run("blog", "api", variable("NOMAD_JOB_NAME"));
  await expect.poll(replicasOf("api")).toHaveLength(2);
  await expect
    .poll(() => printed("status"))
    .toContain("register api in Consul: blog/api, shop/api.");
  expect(await printed("services")).toMatch(/registered by shop\/api.*registered by blog\/api/);
  const findings = JSON.parse(await printed("doctor", "--json"));
  expect(findings.filter(({ text }) => text.includes("service name"))).toMatchObject([
    { state: "ok" },
  ]);

  await run("blog", "api", `${variable("NOMAD_NAMESPACE")}-api`);
  await expect.poll(replicasOf("blog-api")).toHaveLength(1);
  expect(await printed("status")).not.toContain("service name");
});
