import { rmSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { ID, OTHER } from "../../helpers/cli.ts";
import { blockAfter, startTeam } from "../world/team.ts";

const GUIDE = "docs/getting-started/deploy.md";

const commandsAfter = (page: string, text: string) => blockAfter(page, text).split("\n");

it("the README and the guide lead from a token to an observed termination, its report, and a drained node", async () => {
  const { nomad, aws, folder, run } = await startTeam([ID, OTHER]);
  const statesOn = async (id) => {
    const all = await operator(nomad, "GET", "/v1/allocations");
    return all.flatMap(({ NodeName, ClientStatus }) => (NodeName === id ? ClientStatus : []));
  };
  const follow = async (page, text) => {
    for (const command of commandsAfter(page, text)) await run(command);
  };
  const group = { Spreads: [{ Attribute: `\${node.unique.id}`, Weight: 100 }] };
  await operator(nomad, "POST", "/v1/jobs", jobBody({ id: "web", count: 2, group }));
  for (const id of [ID, OTHER]) await expect.poll(() => statesOn(id)).toEqual(["running"]);

  await follow(GUIDE, "### Tokens\n");
  await follow("README.md", "[Attach it to your cluster]");
  expect(aws.secrets.get("drover/nomad-token").value).toMatch(/^[\da-f-]{36}$/);
  rmSync(join(folder, "drover.yaml"));
  await follow(GUIDE, "## Deploy\n");

  const [terminate, report] = commandsAfter(GUIDE, "### Observe for a week\n");
  await run(terminate);
  await expect
    .poll(() => run(report), { interval: 3_000 })
    .toMatch(/instance-gone.*would have drained 1 node and moved 1 allocation,/s);
  expect(await run(`drover history ${OTHER}`)).toContain("at once, since the mode is observe");

  await follow(GUIDE, "### Let Drover act\n");
  await expect.poll(() => aws.ec2.get(ID).state).toBe("terminated");
  // The agent is killed when the instance shuts down, so it has reported these before.
  expect(new Set(await statesOn(ID))).toEqual(new Set(["complete"]));
  expect(await run(`drover history ${ID}`)).toMatch(/\* drained the node.*\* completed hook/s);
});
