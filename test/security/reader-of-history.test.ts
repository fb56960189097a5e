import { describe, expect, it, vi } from "vitest";
import { observe } from "../../lambdas/runtime/handler.ts";
import { HealWorld, Launches } from "../helpers/launches.ts";

/**
 * Somebody who may read Drover's journal, records, events and logs, and wants credentials. What agents and
 * machines write finds its way there.
 */

const KEY_LINES = Array.from({ length: 60 }, (_, line) => `${line}9j/4AAQSkZJRg`.padEnd(64, "aB3"));
const PRIVATE_KEY = [
  "-----BEGIN RSA PRIVATE KEY-----",
  ...KEY_LINES,
  "dGhlIGxhc3Q=",
  "-----END RSA PRIVATE KEY-----",
];
const AWS_SECRET = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY";

/** What an agent writes, and what of it nobody may read. */
const WRITTEN: Readonly<Record<string, readonly [line: string, ...secrets: string[]]>> = {
  "a variable of AWS": [`AWS_SECRET_ACCESS_KEY=${AWS_SECRET}`, AWS_SECRET],
  "an answer of AWS": [`{"SecretAccessKey": "${AWS_SECRET}", "Code": "Success"}`, AWS_SECRET],
  "JSON within JSON": [`"{\\"Password\\":\\"hunter2\\"}"`, "hunter2"],
  "the file of AWS credentials": [`aws_secret_access_key = ${AWS_SECRET}`, AWS_SECRET],
  "a secret key beside its id": [`AKIAIOSFODNN7EXAMPLE,${AWS_SECRET}`, "AKIAIO", AWS_SECRET],
  "a password in a URL": ["dial postgres://app:s3cr3t@10.0.0.1/db failed", "s3cr3t"],
  "a password with an @ in a URL": ["redis://:p@ss@10.0.0.1:6379", "p@ss", "ss@"],
  "an option of a command": ["+ mysql --user app --password hunter2 -e 'select 1'", "hunter2"],
  "an option of Nomad's command": ["+ nomad node status -token hunter2", "hunter2"],
  "a shorter word": ["MYSQL_PWD=hunter2 DB_PASS=hunter3", "hunter2", "hunter3"],
  "a token in a URL": ["fatal: https://hunter2@git.example.com/app not found", "hunter2"],
  "a webhook": ["POST https://hooks.slack.com/services/T0/B0/hunter2: 404", "hunter2"],
  "an API key": ["GET /v1?api_key=0a1b2c3d4e&x=1", "0a1b2c3d4e"],
  "a Basic header": ["Authorization: Basic dXNlcjpwYXNz", "dXNlcjpwYXNz"],
  "a Bearer header": ["Authorization: Bearer abc.def-ghi", "abc.def-ghi"],
  "a short password": ["DB_PASSWORD=abc", "abc"],
  "a passphrase in quotes": ['passphrase = "correct horse battery"', "horse", "battery"],
  "a YAML field": ["password: hunter22", "hunter22"],
  "a Nomad token": ["X-Nomad-Token: 5a5b8c1e-0f7e-4d57-9d4b-0c2f6f1f2a3b", "5a5b8c1e"],
  "a gossip key": ['encrypt = "pUqJrVyVRj5jsiYEkM/tFQYfWyJIv4s3XkvDwy7Cu5s="', "pUqJrVyVR"],
  "a GitHub token": ["using ghp_0123456789abcdefABCDEF0123456789abcd", "ghp_0123"],
  "a private key": [PRIVATE_KEY.join("\n"), ...KEY_LINES, "dGhlIGxhc3Q="],
  "the end of a private key": [
    PRIVATE_KEY.slice(20).join("\n"),
    ...KEY_LINES.slice(20),
    "dGhlIGxhc3Q=",
  ],
};

describe("a reader finds no secret in what a restart of agents wrote:", () => {
  it.each(Object.entries(WRITTEN))("%s", async (_name, [line, ...secrets]) => {
    const world = new HealWorld({ instances: 4 });
    const output = `== nomad is failed\n${line}\nno route to host`;
    world.cluster.aws.runCommand.execute = () => ({ exitStatus: 1, output });
    await world.kill(world.first, "nomad");
    world.hint(world.first);
    await world.until(async () => (await world.history()).some((text) => /; output:/.test(text)));
    const everything = JSON.stringify([world.journal.all(), world.nodes.all(), world.ports.told]);
    expect(everything).toContain("no route to host");
    for (const secret of secrets) expect(everything).not.toContain(secret);
  });
});

it("A reader of the event about an abandoned instance finds no secret of its console", async () => {
  const world = new Launches({ image: { failure: () => ({ kind: "no-nomad" }) } });
  const id = world.launchOne();
  const lines = Object.values(WRITTEN).map(([line]) => line);
  await world.clock.advance(60);
  // Only what is written last is kept: the private key begins before that.
  world.cluster.aws.ec2.consoles.append(id, [...lines, "no route to host"].join("\n"));
  await world.finished(id, 3_600);
  const told = JSON.stringify(world.ports.told);
  expect(told).toContain("no route to host");
  for (const secret of Object.values(WRITTEN).flatMap(([, ...secrets]) => secrets)) {
    expect(told).not.toContain(secret);
  }
});

it("A reader of the logs finds no secret in errors and their causes", () => {
  vi.stubEnv("POWERTOOLS_DEV", "true");
  vi.stubEnv("POWERTOOLS_LOG_LEVEL", "ERROR");
  const logged: string[] = [];
  vi.spyOn(console, "error").mockImplementation((line) => void logged.push(line));
  const { logger } = observe();
  const cause = new Error(
    `connect to postgres://app:s3cr3t@db failed, VAULT_TOKEN=hvs.${"a".repeat(24)}`,
  );
  logger.error("the message could not be handled", {
    reason: `it was started with --password hunter2`,
    error: new Error(`AWS_SECRET_ACCESS_KEY=${AWS_SECRET}`, { cause }),
  });
  const text = logged.join("\n");
  expect(text).toContain("the message could not be handled");
  for (const secret of ["s3cr3t", "hvs.", "hunter2", AWS_SECRET])
    expect(text).not.toContain(secret);
});
