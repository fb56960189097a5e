import { expect, it, vi } from "vitest";
import type { Ports } from "../../core/cluster/ports/index.ts";
import { IntroductionParameter } from "../../core/contracts/stored/introduction.ts";
import { quote } from "../../core/contracts/util/text.ts";
import { Launches } from "../helpers/launches.ts";

/** Remembers every secret that Drover hands out. */
function watched(secrets: Set<string>): (ports: Ports) => Ports {
  return (ports) => ({
    ...ports,
    introductions: ports.introductions && {
      ...ports.introductions,
      put: (id, introduction) => {
        const { nomadIntroductionToken, consulToken, vault } =
          IntroductionParameter.parse(introduction);
        for (const secret of [nomadIntroductionToken, consulToken, vault?.wrappedSecretId]) {
          if (secret) secrets.add(secret);
        }
        return ports.introductions?.put(id, introduction) ?? Promise.resolve();
      },
    },
  });
}

it("writes no secret of an instance anywhere: not into records, journal, outcomes or logs", async () => {
  const written: string[] = [];
  for (const method of ["debug", "info", "warn", "error", "log"] as const) {
    vi.spyOn(console, method).mockImplementation((...texts) => void written.push(texts.join(" ")));
  }
  const secrets = new Set<string>();
  const scenario = new Launches({
    join: { timeoutSeconds: 120 },
    image: { failure: (number) => (number === 2 ? { kind: "no-nomad" } : undefined) },
    ports: watched(secrets),
  });
  const abandoned = scenario.launchOne();
  scenario.cluster.vault.faults.next("throttled", 2);
  scenario.cluster.consul.faults.next("overloaded", 2);
  scenario.cluster.aws.faults.throttle("ssm:PutParameter", 2);
  await scenario.finished(abandoned, 3_600);
  const replacement = scenario.members().find((id) => !scenario.instances.includes(id)) ?? "";
  await scenario.finished(replacement);
  for (const { secretId } of scenario.cluster.vault.secretIds()) secrets.add(secretId);
  for (const { id } of scenario.cluster.vault.liveTokens()) secrets.add(id);
  const everything = JSON.stringify([
    scenario.nodes.all(),
    scenario.journal.all(),
    scenario.ports.told,
    written,
  ]);
  expect(secrets.size).toBeGreaterThan(6);
  expect(everything).toContain(replacement);
  for (const secret of secrets) expect(everything).not.toContain(secret);
});

const SECRETS = [
  "hvs.CAESIJ3exampleexampleexampleexample",
  "s.8wDq9examplexxxxxxxxxxxxx",
  "eyJhbGciOiJSUzI1NiIsImtpZCI6IjEifQ.eyJhdWQiOiJub21hZCJ9.c2lnbmF0dXJl",
  "5a5b8c1e-0f7e-4d57-9d4b-0c2f6f1f2a3b",
  "AKIAIOSFODNN7EXAMPLE",
  "correct-horse-battery",
];

it("takes out of a console's output what looks like a secret, and leaves the rest", () => {
  const output = [
    "cloud-init: starting the Nomad client",
    `export VAULT_TOKEN=${SECRETS[0]}`,
    `unwrapped with ${SECRETS[1]}`,
    `intro token: "${SECRETS[2]}"`,
    `consul acl ${SECRETS[3]} not found`,
    `key ${SECRETS[4]}`,
    `password=${SECRETS[5]}`,
    "nomad: error: no route to host",
  ].join("\n");
  const redacted = quote(output, 1_000);
  for (const secret of SECRETS) expect(redacted).not.toContain(secret);
  expect(redacted.split("\n")).toHaveLength(8);
  expect(redacted).toContain("cloud-init: starting the Nomad client");
  expect(redacted).toContain("nomad: error: no route to host");
  expect(redacted).toContain("consul acl [redacted] not found");
});
