import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { SSMClient } from "@aws-sdk/client-ssm";
import { expect, it, vi } from "vitest";
import { REAL } from "../../../cli/servers.ts";
import { API_PORTS } from "../../../core/contracts/config/cluster.ts";
import { clusterSecrets } from "../../../core/contracts/stored/first-start.ts";
import { outsideGate } from "../../helpers/gate.ts";
import { selfSigned } from "../../helpers/scripted-server.ts";
import { startDrills } from "./world.ts";

/** Without NOMAD_ADDR, and with a stand-in for the AWS CLI whose sessions end with their instance. */
async function throughSessionManager() {
  const drills = await startDrills();
  const { world, folder, environment } = drills;
  const tls = await selfSigned("localhost");
  vi.spyOn(SSMClient.prototype, "send").mockResolvedValue({ Parameters: [{ Value: tls.cert }] });
  const { consulManagementToken, vaultKeys } = clusterSecrets("drill");
  world.aws.secrets.create(
    consulManagementToken,
    JSON.stringify({ token: world.consul.managementToken }),
  );
  world.aws.secrets.create(vaultKeys, '{"rootToken":"of-vault"}');
  const faces = {
    [API_PORTS.nomad]: environment.NOMAD_ADDR,
    [API_PORTS.consul]: environment.CONSUL_HTTP_ADDR,
    [API_PORTS.vault]: environment.VAULT_ADDR,
  };
  const aws = `
    const [, target, remote, local] = /--target (\\S+).*portNumber=(\\d+).*=(\\d+)/.exec(process.argv.join(" "));
    const { port } = new URL(${JSON.stringify(faces)}[remote]);
    require("fs").appendFileSync("${folder}/sessions", target + " " + process.pid + "\\n");
    process.on("uncaughtException", () => {});
    require("tls").createServer(${JSON.stringify(tls)}, (from) => from.pipe(require("net").connect(port, "127.0.0.1")).pipe(from))
      .listen(local, "127.0.0.1", () => console.log("Port " + local + " opened for sessionId test."));`;
  writeFileSync(join(folder, "aws.cjs"), aws);
  writeFileSync(join(folder, "aws"), `#!/bin/sh\nexec "${process.execPath}" "$0.cjs" "$@"`, {
    mode: 0o755,
  });
  Object.assign(environment, { NOMAD_ADDR: undefined, PATH: folder });
  const sessions = () =>
    readFileSync(join(folder, "sessions"), "utf8")
      .trim()
      .split("\n")
      .map((line) => line.split(" "));
  world.aws.ec2.onStateChange(({ id, state }) => {
    for (const [target, pid] of sessions())
      if (target === id && state === "shutting-down") process.kill(Number(pid));
  });
  // A session starts in real time.
  vi.mocked(REAL.pause).mockImplementation((seconds) =>
    sleep(50).then(() => world.clock.advance(seconds)),
  );
  return { ...drills, targets: () => [...new Set(sessions().map(([target]) => target))] };
}

it("server moves its tunnels off the leader before the fault", async () => {
  const { world, drill, targets } = await throughSessionManager();
  const [first, second] = world.serverIds();
  expect(world.leader).toBe(first);
  const result = await drill("server", "--yes", "--timeout", "15m");
  expect(result).toMatchObject({
    code: 0,
    ended: [first],
    left: [],
    stderr: expect.not.stringContaining("no answer from"),
  });
  expect(targets()).toEqual([first, second]);
});

outsideGate(() => {
  it("watch opens new tunnels if the fault hits their server", async () => {
    const { world, drill, targets, when, jobs } = await throughSessionManager();
    when(
      () => jobs().some((id) => id.endsWith("-caller")),
      () => world.clock.in(15, () => world.aws.ec2.terminate(targets()[0])),
    );
    expect(await drill("watch", "--timeout", "15m")).toMatchObject({ code: 0, left: [] });
    expect(targets()).toHaveLength(2);
  });
});
