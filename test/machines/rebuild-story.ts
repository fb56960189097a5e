import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { SecretsManager } from "@aws-sdk/client-secrets-manager";
import { SQS } from "@aws-sdk/client-sqs";
import { beforeAll, expect, test } from "vitest";
import { parse } from "yaml";
import { sampleEvent } from "../helpers/samples.ts";
import { CONFIG_FILE, FOLDER, HUB, synthesisVariables } from "./settings.ts";
import {
  addressOf,
  api,
  autoScaling,
  awaitCluster,
  inService,
  members,
  run,
  until,
} from "./story/cluster.ts";
import { takeSnapshots } from "./story/outages.ts";
import { providers } from "./story/services.ts";

// A cluster is destroyed and rebuilt, gets new root credentials, and is restored.
beforeAll(awaitCluster);

const FILE = readFileSync(CONFIG_FILE, "utf8");
const PAGE = readFileSync("docs/tasks/compromise.md", "utf8");
const SECRET = ["-mount=secret", "default/keeper/config"];
/** Each of these steps boots all servers anew. */
const LONG = { timeout: 20 * 60_000 };

test("a job serves a secret and a variable", async () => {
  await store("first");
  await run("nomad", "job", "run", "-detach", join(import.meta.dirname, "story/keeper.nomad.hcl"));
  await awaitKeeper();
  await takeSnapshots();
});

test(
  "a destroyed cluster is rebuilt with a new table and CA, and the job serves again",
  LONG,
  async () => {
    const formerCa = readFileSync(process.env.NOMAD_CACERT, "utf8");
    expect((await fetch(`http://${HUB}/destroy`)).status).toBe(200);
    const file = join(FOLDER, "rebuilt.yaml");
    const key = `arn:aws:kms:eu-central-1:111111111111:key/${crypto.randomUUID()}`;
    writeFileSync(file, FILE.replace("cluster:", `$&\n  sealKeyArn: ${key}`));
    const variables = Object.entries(synthesisVariables(file)).map((each) => each.join("="));
    await run("env", ...variables, "node", "bin/app.ts");
    await fetch(`http://${HUB}/redeploy`);

    await awaitCluster();
    expect(readFileSync(process.env.NOMAD_CACERT, "utf8")).not.toBe(formerCa);
    await expectStored("first");
    await awaitKeeper();
    expect(await run("drover", "history", "first-start")).not.toContain("was edited");
  },
);

test("after the manual's script, the old tokens and recovery keys are refused", async () => {
  const tokens = {
    nomad: [
      "cluster/nomad-management",
      "cluster/nomad-platform",
      "cluster/nomad-snapshot",
      "nomad",
    ],
    consul: ["cluster/consul-management", "cluster/consul-snapshot", "consul"],
  };
  const { rootToken, recoveryKeys } = await secret("cluster/vault-keys");
  const uses = [[`VAULT_TOKEN=${rootToken}`, "vault", "token", "lookup"]];
  for (const name of tokens.nomad)
    uses.push([
      `NOMAD_TOKEN=${(await secret(`${name}-token`)).token}`,
      "nomad",
      "acl",
      "token",
      "self",
    ]);
  for (const name of tokens.consul)
    uses.push([
      `CONSUL_HTTP_TOKEN=${(await secret(`${name}-token`)).token}`,
      "consul",
      "acl",
      "token",
      "read",
      "-self",
    ]);
  for (const use of uses) await run("env", ...use);

  await follow("The root credentials");
  await awaitCluster();
  for (const use of uses) await expect(run("env", ...use)).rejects.toThrow(/: 403\b/);
  await expect(generateRoot(recoveryKeys)).rejects.toThrow(/recovery key/);
  const renewed = await secret("cluster/vault-keys");
  expect(await generateRoot(renewed.recoveryKeys)).toMatchObject({ complete: true });
  expect(await follow("Unknown tokens")).toMatch(/management.*global-management.*\[root\]/s);
});

test("the manual's rotations replace both gossip keys", async () => {
  const printed = parse(/```yaml\n(.*?)```/s.exec(PAGE)[1].replaceAll("production/", "test/"));
  expect(parse(FILE).rotate).toEqual(printed.rotate);
  const keyrings = async () =>
    JSON.stringify([
      await api("consul", "operator/keyring"),
      await api("nomad", "agent/keyring/list"),
    ]);
  const old = [await secret("cluster/consul-gossip-key"), await secret("cluster/nomad-gossip-key")];
  for (const { key } of old) expect(await keyrings()).toContain(key);
  // Stands for the schedule of five minutes.
  await new SQS().sendMessage({
    QueueUrl: `${process.env.AWS_ENDPOINT_URL}/111111111111/rotate-tokens`,
    MessageBody: JSON.stringify({ ...sampleEvent("scheduled-event"), time: new Date() }),
  });
  for (const { key } of old) await until(async () => expect(await keyrings()).not.toContain(key));
});

test(
  "the manual's rolls end the machines' tokens, and snapshots work with the new credentials",
  LONG,
  async () => {
    const former = [...(await inService("servers")), ...(await inService())];
    const tokens = async () => JSON.stringify(await api("consul", "acl/tokens"));
    for (const id of former) expect(await tokens()).toContain(id);
    await autoScaling.updateAutoScalingGroup({ AutoScalingGroupName: "test-default", MaxSize: 2 });
    await follow("Machines and secrets");
    await awaitServersWithout(former);
    await until(async () => expect(await tokens()).not.toMatch(new RegExp(former.join("|"))));
    await awaitKeeper();
    await takeSnapshots();
    expect(await run("drover", "history", "first-start")).not.toMatch(
      /does not know the token|was deleted/,
    );
  },
);

test("drover restore returns to an earlier snapshot than the newest", LONG, async () => {
  const at = new Date().toISOString();
  await store("second");
  await takeSnapshots();
  const former = await inService("servers");
  const printed = await run(
    "drover",
    "restore",
    "--config",
    CONFIG_FILE,
    "--at",
    at,
    "--replace-servers",
  );
  expect(printed).toMatch(
    /Saving the servers' disks.*restored Consul.*restored Vault.*restored Nomad/s,
  );
  await awaitServersWithout(former);
  await expectStored("first");
  await awaitKeeper();
});

async function store(value: string) {
  await run("vault", "kv", "put", ...SECRET, `value=${value} secret`);
  await run("nomad", "var", "put", "-force", "nomad/jobs/keeper", `value=${value} variable`);
  await run("consul", "kv", "put", "keeper", `${value} key`);
}

async function expectStored(value: string) {
  expect(await run("vault", "kv", "get", "-field=value", ...SECRET)).toBe(`${value} secret`);
  expect((await api("nomad", "var/nomad/jobs/keeper")).Items).toEqual({
    value: `${value} variable`,
  });
  expect(await run("consul", "kv", "get", "keeper")).toBe(`${value} key\n`);
}

/** Waits until the job is registered on the current client only, has logged in to Consul, and serves its first values. */
function awaitKeeper() {
  return until(async () => {
    const [client] = await inService();
    const found = await providers("keeper");
    expect(found).toEqual([expect.stringContaining(`${await addressOf(client)}:`)]);
    expect(await (await fetch(`http://${found[0]}`)).text()).toBe("first secret\nfirst variable\n");
    const [{ ID }] = (await api("nomad", "job/keeper/allocations")).filter(
      ({ NodeName }) => NodeName === client,
    );
    const { CreateTime } = await api("nomad", `allocation/${ID}`);
    const logins = await api("consul", "acl/tokens?authmethod=nomad-workloads");
    expect(Math.max(...logins.map((token) => Date.parse(token.CreateTime)))).toBeGreaterThan(
      CreateTime / 1e6,
    );
  });
}

function awaitServersWithout(former: string[]) {
  return until(async () => {
    expect(
      (await members("servers")).filter(({ InstanceId }) => former.includes(InstanceId)),
    ).toEqual([]);
    expect(await inService("servers")).toHaveLength(3);
  });
}

/** Runs the commands under a heading of the page, as printed. */
function follow(heading: string): Promise<string> {
  const [, commands] = /```(?:ba)?sh\n(.*?)```/s.exec(PAGE.split(`# ${heading}\n`)[1]);
  const variables = ["NAME=test", `DROVER_CONFIG_FILE=${CONFIG_FILE}`];
  return run(
    "env",
    ...variables,
    "bash",
    "-ec",
    `. test/machines/story/aws-secrets.sh\n${commands}`,
  );
}

async function secret(name: string) {
  return JSON.parse(
    (await new SecretsManager().getSecretValue({ SecretId: `test/${name}` })).SecretString,
  );
}

async function generateRoot(recoveryKeys: string) {
  await run("vault", "operator", "generate-root", "-cancel");
  const { nonce } = await api("vault", "sys/generate-root/attempt", {});
  const answers = [];
  for (const key of recoveryKeys.split(" ").slice(0, 3))
    answers.push(await api("vault", "sys/generate-root/update", { key, nonce }));
  return answers.at(-1);
}
