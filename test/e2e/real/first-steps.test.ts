// The commands of the README and of the guide, as bash runs them, against a real Nomad with ACLs and TLS. AWS is the model, so two
// commands have stand-ins: `drover deploy` starts the functions in this process, and `aws` calls the model.
import { execFile } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { ID, NODE_COMPILE_CACHE, OTHER, startCliWorld } from "../../helpers/cli.ts";
import { deployFile } from "../../helpers/deploy-file.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { program } from "../machinery/programs.ts";
import { startPrivateNomad } from "../world/private-nomad.ts";
import { realNomadAgents } from "../world/real-nomad.ts";

const GUIDE = "docs/getting-started/deploy.md";
const SHELL = `set -euo pipefail
nomad() { "${program("nomad")}" "$@"; }
aws() { echo "aws $*" >>requests; }
drover() { if [ "$*" = deploy ]; then echo deploy >>requests; else "${process.execPath}" "${REPOSITORY}/bin/drover.ts" "$@"; fi; }
`;

/** The lines of the first block of commands after a text. */
function commandsAfter(page: string, text: string): string[] {
  const [, rest] = readFileSync(join(REPOSITORY, page), "utf8").split(text);
  return /```sh\n(.*?)\n```/s.exec(rest)[1].split("\n");
}

it("the README and the guide lead from a token to an observed termination, its report, and a drained node", async () => {
  const { nomad, aws, folder, run } = await startTeam();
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

/** A team's cluster, and an empty folder with a shell in which Nomad's CLI works. */
async function startTeam() {
  vi.stubEnv("AWS_REGION", "eu-central-1");
  for (const name of ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"]) vi.stubEnv(name, "local");
  const folder = mkdtempSync(join(tmpdir(), "drover-first-steps-"));
  const world = await startCliWorld({
    autoScaling: { proceedSeconds: 0 },
    ec2: { shuttingDownSeconds: 1 },
  });
  const { aws } = world.cluster;
  const instances = [ID, OTHER];
  world.cluster.addGroup({ name: "nomad-clients", instances, withoutNode: instances, hooks: [] });
  const nodes = instances.map((id) => ({ instanceId: id, name: id, zone: aws.ec2.get(id).zone }));
  const nomad = await startPrivateNomad(program("nomad"), folder, nodes);
  const failures = [];
  const agents = realNomadAgents(aws, { ...nomad, nodes }, (error) => failures.push(error));
  for (const [name, value] of Object.entries(world.environment)) vi.stubEnv(name, value);
  let functions: ReturnType<typeof deployFile> | undefined;
  onTestFinished(async () => {
    const unexpected = [...failures];
    agents.close();
    await functions?.stop();
    await world.stop();
    await nomad.stop();
    vi.unstubAllEnvs();
    rmSync(folder, { recursive: true });
    expect(unexpected).toEqual([]);
  });

  const env = { ...process.env, ...nomad.shell, NODE_COMPILE_CACHE, NO_COLOR: "1" };
  const bash = (command: string) =>
    new Promise((resolve) =>
      execFile("bash", ["-c", SHELL + command], { cwd: folder, env }, (error, out, errors) =>
        resolve({ code: error?.code ?? 0, text: out + errors }),
      ),
    );

  async function run(command: string): Promise<string> {
    const requests = join(folder, "requests");
    writeFileSync(requests, "");
    const isDoctor = command.startsWith("drover doctor");
    if (isDoctor)
      await expect
        .poll(async () => (await bash(command)).text, { interval: 3_000 })
        .not.toContain("no sweep has finished");
    const { code, text } = await bash(command);
    // The doctor's 2 means that something could not be checked: the model lacks some of AWS's services.
    expect(isDoctor ? [0, 2] : [0], `${command}\n${text}`).toContain(code);
    const request = readFileSync(requests, "utf8").trim();
    if (request === "deploy") {
      await functions?.stop();
      functions = deployFile(
        world,
        join(folder, "drover.yaml"),
        world.environment[ENVIRONMENT.table],
        5,
      );
    } else if (request) {
      const [, id] =
        /^aws autoscaling terminate-instance-in-auto-scaling-group --instance-id (\S+) --no-should-decrement-desired-capacity$/.exec(
          request,
        );
      aws.autoScaling.terminateInstance(id, false);
    }
    return text;
  }
  return { nomad, aws, folder, run };
}
