import { hash } from "node:crypto";
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { expect, onTestFinished, test } from "vitest";
import { assetFolder, userDataOf } from "../aws/assembly.ts";
import { ASSEMBLY, CONFIG_FILE, MACHINE_LOGS } from "../settings.ts";
import {
  autoScaling,
  inService,
  members,
  on,
  resize,
  run,
  until,
  untilPrinted,
} from "./cluster.ts";
import { awaitServers } from "./outages.ts";
import { awaitReplacement } from "./replacements.ts";
import { step } from "./requests.ts";

const FAILING = `#!/bin/bash
echo "installing with the licence tulip"
echo "drover: the licence server refuses this machine" >&2
exit 7
`;
const WORDS = /setup script failed with exit status 7: the licence server refuses this machine/;

/** The script of the pool `default` in cluster.yaml, and a bad change of it. */
export function setupScript() {
  step("a failing script stops a roll with its own words, and no request fails", async () => {
    const before = await inService();
    onTestFinished(deployScript(FAILING));
    const flags = ["--instances", "all", "--reason", "a test", "--follow"];
    const printed = await run("drover", "run", "roll-group", "test-default", ...flags).catch(
      String,
    );
    expect(printed.replace(/\s+/g, " ")).toMatch(new RegExp(`stopped.*${WORDS.source}`));
    const [, failed] = /on (i-\w+),\s+the\s+setup/.exec(printed);
    const history = await run("drover", "history", failed);
    expect(history.replace(/\s+/g, " ")).toMatch(WORDS);
    const logs = ["console", "journal"].map((log) =>
      readFileSync(join(MACHINE_LOGS, `${failed}.${log}`), "utf8"),
    );
    expect([printed, history, ...logs].join()).not.toContain("tulip");
    await untilPrinted(/setup script of test-default fails/, "status", "--config", CONFIG_FILE);
    await until(async () => {
      expect((await members()).map(({ InstanceId }) => InstanceId)).toEqual(before);
    });
  });

  step("after the revert, the script installs a unit before Nomad starts", async () => {
    await resize("default", 3);
    await until(async () => expect(await inService()).toHaveLength(3));
    const id = (await inService()).at(-1);
    const startOf = async (unit: string) =>
      Number(
        await on(
          id,
          `systemctl is-active -q ${unit}; systemctl show -P ExecMainStartTimestampMonotonic ${unit}`,
        ),
      );
    expect(await startOf("guard")).toBeLessThan(await startOf("consul"));
    expect(await startOf("guard")).toBeLessThan(await startOf("nomad"));
    expect(await on(id, "cat /var/log/drover-setup.log")).toContain("tulip");
    await autoScaling.terminateInstanceInAutoScalingGroup({
      InstanceId: id,
      ShouldDecrementDesiredCapacity: true,
    });
    await awaitReplacement(id);
    await untilPrinted(
      /^(?!.*setup script of).*default: 2 of 2/s,
      "status",
      "--config",
      CONFIG_FILE,
    );
  });

  test("a roll of the servers to a failing script keeps all three for 30 minutes", {
    timeout: 45 * 60_000,
  }, async () => {
    const before = await inService("servers");
    expect(before).toHaveLength(3);
    onTestFinished(deployScript(FAILING, "Servers", "test-servers"));
    const endsAt = Date.now() + 30 * 60_000;
    const flags = ["--instances", "all", "--reason", "a test", "--follow"];
    const roll = run("drover", "run", "roll-group", "test-servers", ...flags).catch(String);
    while (Date.now() < endsAt) {
      expect(await inService("servers")).toEqual(before);
      await pause(2_000);
    }
    expect((await roll).replace(/\s+/g, " ")).toMatch(new RegExp(`stopped.*${WORDS.source}`));
    expect(await members("servers")).toMatchObject(
      before.map((InstanceId) => ({
        InstanceId,
        HealthStatus: "Healthy",
        ProtectedFromScaleIn: false,
      })),
    );
    await awaitServers();
  });
}

/** Stands for a deployment of a group with another script. @returns the way back. */
function deployScript(script: string, stack = "Pools", group = "test-default"): () => void {
  const template = join(ASSEMBLY, `${stack}.template.json`);
  const deployed = readFileSync(template, "utf8");
  const [asset] = /\w{64}/.exec(userDataOf(group));
  const changed = hash("sha256", asset + script);
  cpSync(assetFolder(asset), assetFolder(changed), { recursive: true });
  writeFileSync(join(assetFolder(changed), "setup"), script);
  writeFileSync(template, deployed.replaceAll(asset, changed));
  return () => writeFileSync(template, deployed);
}
