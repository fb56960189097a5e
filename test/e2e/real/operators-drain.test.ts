import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { createDroversToken } from "../world/pools.ts";
import { backdateLeaders } from "../world/sweep.ts";
import { startTeam } from "../world/team.ts";

const [KILLED, STOPPED, BROKEN, SPARE] = [1, 2, 3, 4].map((n) => `i-00000000000d0d00${n}`);

it("nodes that an operator has drained outlast healing's tolerance, while another node is healed", async () => {
  const startedAt = new Date();
  const { nomad, agents, aws, folder, run } = await startTeam([KILLED, STOPPED, BROKEN, SPARE], {
    drain_on_shutdown: [{ deadline: "10s" }],
  });
  writeFileSync(join(folder, "token.txt"), await createDroversToken(nomad));
  await run("drover init --group nomad-clients --token-file token.txt --yes");
  const file = join(folder, "drover.yaml");
  // The shortest tolerance, since this runs in real time.
  const healing = "enabled: true\n      toleranceSeconds: 60\n      verifySeconds: 30";
  writeFileSync(
    file,
    readFileSync(file, "utf8")
      .replace(/^mode: observe/m, "mode: act")
      .replace("enabled: false", healing),
  );
  await run("drover deploy");
  await backdateLeaders(startedAt, process.env[ENVIRONMENT.table]);

  const [killed, stopped] = nomad.nodeIds;
  const read = (id) => operator(nomad, "GET", `/v1/node/${id}`);
  for (const id of [killed, stopped]) await run(`nomad node drain -enable -yes ${id}`);
  await agents.kill(KILLED);
  nomad.interruptClient(1);
  for (const id of [killed, stopped])
    await expect.poll(async () => (await read(id)).Status).toBe("down");
  expect((await read(stopped)).LastDrain.Meta.message).toBe("shutting down");

  // This node fails after the others, so their tolerance has ended when it is replaced.
  agents.break(BROKEN, "nomad.service has failed");
  await agents.kill(BROKEN);
  await expect.poll(() => aws.ec2.get(BROKEN).state).toBe("terminated");
  expect([KILLED, STOPPED].map((id) => aws.ec2.get(id).state)).toEqual(["running", "running"]);
  expect(aws.runCommand.list().map(({ instanceId }) => instanceId)).toEqual([BROKEN]);
});
