import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import { chmodSync, copyFileSync, mkdtempSync, readFileSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { App, Stack } from "aws-cdk-lib";
import { Template } from "aws-cdk-lib/assertions";
import { beforeEach, describe, expect, it, onTestFinished } from "vitest";
import { HealPolicy } from "../../core/contracts/config/index.ts";
import { isPublished, Rotate } from "../../core/contracts/config/rotation.ts";
import { RESTART_PREFIX, reloadDocument, restartDocument } from "../../core/contracts/names.ts";
import { reloadAgents, restartAgents } from "../../infra/restart-agents/documents.ts";
import { REPOSITORY, sampleConfig } from "../helpers/samples.ts";
import { until } from "../helpers/wait.ts";

const stack = new Stack(new App(), "Stack");
restartAgents(stack, sampleConfig());
const [resource] = Object.values(Template.fromStack(stack).findResources("AWS::SSM::Document"));
const document = resource?.Properties;
const [step] = document.Content.mainSteps;
const allowed = new RegExp(document.Content.parameters.Units.allowedPattern);

/** Writes down how it was called, and says of each unit what the folder says. */
const SYSTEMCTL = `#!/bin/sh
echo "systemctl $*" >> calls
[ "$1" != show ] || exec cat pid
[ "$1" = is-active ] || { [ "$3" != "$(cat refused)" ]; exit; }
cat "$3.state"
[ "$(cat "$3.state")" = active ]
`;
const JOURNALCTL = `#!/bin/sh
echo "journalctl $*" >> calls
echo "the journal of $2"
`;

let folder: string;

function put(name: string, text: string): void {
  writeFileSync(join(folder, name), text);
  chmodSync(join(folder, name), 0o755);
}

/** Runs the script as the SSM agent does, with the parameters put in. */
function run(units: string, action = "restart") {
  const script: string = step.inputs.runCommand.join("\n");
  put("script.sh", script.replaceAll("{{ Units }}", units).replaceAll("{{ Action }}", action));
  const env = { PATH: `${folder}:${process.env.PATH}` };
  const { status, stdout } = spawnSync("sh", ["script.sh"], { cwd: folder, env, encoding: "utf8" });
  return { status, output: stdout, calls: readFileSync(join(folder, "calls"), "utf8").split("\n") };
}

beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "drover-restart-"));
  put("systemctl", SYSTEMCTL);
  put("journalctl", JOURNALCTL);
  put("refused", "none");
  put("pid", "0");
  put("consul.state", "active");
  put("nomad.state", "active");
});

describe("the script that restarts or reloads agents", () => {
  it.each(["restart", "reload"])(
    "%ss the units in their order, and shows how each is then",
    (action) => {
      const { status, output, calls } = run("consul nomad", action);
      expect(status).toBe(0);
      expect(calls.filter((call) => call.includes(action))).toEqual([
        `systemctl ${action} -- consul`,
        `systemctl ${action} -- nomad`,
      ]);
      expect(output).toMatch(/== consul is active\nthe journal of consul\n== nomad is active\n/);
      expect(calls).toContain("journalctl --unit nomad --lines 30 --no-pager --output short-iso");
    },
  );

  it.each([
    ["restart", "nomad", "frozen", "SIGKILL"],
    ["restart", "consul", "frozen", "SIGKILL"],
    ["restart", "nomad", "running", "SIGTERM"],
    ["restart", "dockerd", "frozen", "SIGTERM"],
    ["reload", "nomad", "frozen", "SIGTERM"],
  ])("at a %s, a %s that is %s ends by %s", async (action, name, state, signal) => {
    copyFileSync("/bin/sleep", join(folder, name));
    const agent = spawn(join(folder, name), ["600"], { argv0: "sleep" });
    onTestFinished(() => void agent.kill("SIGKILL"));
    const exit = once(agent, "exit");
    if (state === "frozen") {
      agent.kill("SIGSTOP");
      await until(() => readFileSync(`/proc/${agent.pid}/stat`, "utf8").includes(") T"));
    }
    put("pid", `${agent.pid}`);
    run("nomad", action);
    // As systemd stops a unit.
    agent.kill("SIGTERM");
    agent.kill("SIGCONT");
    expect((await exit)[1]).toBe(signal);
  });

  it("fails when one of them does not come up, and shows all the same", () => {
    put("consul.state", "failed");
    const { status, output } = run("consul nomad");
    expect(status).toBe(1);
    expect(output).toContain("== consul is failed\nthe journal of consul\n");
    expect(output).toContain("== nomad is active\nthe journal of nomad\n");
  });

  it("goes on to the next when systemd refuses one, and says so", () => {
    put("refused", "consul");
    const { output, calls } = run("consul nomad");
    expect(output).toContain("== restart consul\nsystemctl ended with 1\n== restart nomad\n");
    expect(calls).toContain("systemctl restart -- nomad");
  });

  it("gives each its own time, and all together less than the document's", () => {
    put("timeout", '#!/bin/sh\necho "timeout $*" >> calls\nexit 124\n');
    const { output, calls } = run("nomad");
    expect(output).toContain("systemctl ended with 124");
    expect(calls).toContain("timeout 60 systemctl restart -- nomad");
    const most = Math.max(...sampleConfig().groups.map(({ heal }) => heal.units.length));
    expect(Number(step.inputs.timeoutSeconds)).toBe((most + 2) * 60);
  });

  it("fails when one was not reloaded, although it is active: it has not read anything", () => {
    put("refused", "consul");
    const { status, output, calls } = run("consul nomad", "reload");
    expect(status).toBe(1);
    expect(output).toContain("== reload consul\nsystemctl ended with 1\n== reload nomad\n");
    expect(output).toContain("== consul is active\n");
    expect(calls).toContain("systemctl reload -- nomad");
  });
});

it("the document of rotate-tokens runs the same script, and has a name by which heal-node finds nothing", () => {
  const other = new Stack(new App(), "Stack");
  const token = { kind: "vault-token", role: "nomad" };
  const one = { groups: ["servers"], units: ["nomad"] };
  const two = { groups: ["clients"], units: ["vault", "consul", "nomad"] };
  const rotate = Rotate.parse({
    of: [
      { ...token, name: "one", secret: "nomad/vault-token", reload: one },
      { ...token, name: "two", secret: "vault/vault-token", reload: two },
      { kind: "vault-barrier-key", name: "barrier" },
    ],
  });
  reloadAgents(other, "drover", rotate.of.filter(isPublished));
  const [reload] = Object.values(Template.fromStack(other).findResources("AWS::SSM::Document"));
  const { Name, Content } = reload?.Properties ?? {};
  expect(Name).toBe(reloadDocument("drover"));
  expect(Name.startsWith(RESTART_PREFIX)).toBe(false);
  const actions = { allowedValues: ["reload", "restart"], default: "reload" };
  expect(Content.parameters.Action).toMatchObject(actions);
  expect(Content.mainSteps[0].inputs.runCommand).toEqual(step.inputs.runCommand);
  // Three units, and a turn to show them.
  expect(Content.mainSteps[0].inputs.timeoutSeconds).toBe("240");
});

describe("the document of heal-node", () => {
  it("bears the name that heal-node sends, gets new versions under it, and restarts alone", () => {
    expect(document).toMatchObject({
      Name: restartDocument("drover"),
      DocumentType: "Command",
      UpdateMethod: "NewVersion",
      Content: {
        schemaVersion: "2.2",
        parameters: { Action: { allowedValues: ["restart"], default: "restart" } },
        mainSteps: [{ action: "aws:runShellScript" }],
      },
    });
  });

  it("takes the names of units, and nothing that a shell would read", () => {
    const { units } = HealPolicy.parse({});
    for (const names of [units.join(" "), "nomad.service", "consul@dc1.service", "a_b-c"]) {
      expect(names).toMatch(allowed);
    }
    for (const text of ["", "a;b", "$(reboot)", "a'b", "a  b", " a", "--force", "a\nb", "`a`"]) {
      expect(text).not.toMatch(allowed);
      expect(HealPolicy.safeParse({ units: [text] }).success).toBe(false);
    }
  });
});

it.each([
  ["stop", 59, 0, 1, ""],
  ["stop", 60, 0, 0, "systemctl stop nomad"],
  // The agent has no leader, the leader does not answer, or the agent does not run.
  ["stop", 60, 22, 1, ""],
  ["stop", 60, 28, 1, ""],
  ["stop", 60, 7, 0, "systemctl stop nomad"],
  ["restart", 59, 0, 1, ""],
  ["restart", 60, 22, 0, "systemctl restart nomad"],
  ["start", 5, 22, 0, "systemctl start nomad"],
])(
  "a server that gets the action %s %i s after its boot, where curl exits with %i, exits with %i",
  (action, seconds, curl, status, call) => {
    put("curl", `#!/bin/sh\nexit ${curl}\n`);
    const script = readFileSync(join(REPOSITORY, "infra/restart-agents/retire-server.sh"), "utf8")
      .replace("{{ Units }}", "nomad")
      .replace("{{ Action }}", action)
      .replace("/proc/uptime", "uptime")
      .replace("/etc/systemd/system", "units");
    put("uptime", `${seconds}.99 1234.56\n`);
    put("calls", "");
    const env = { PATH: `${folder}:${process.env.PATH}` };
    expect(spawnSync("sh", ["-c", script], { cwd: folder, env }).status).toBe(status);
    expect(readFileSync(join(folder, "calls"), "utf8").trim().split("\n").at(-1)).toBe(call);
  },
);

it.each([
  ["retire-server.sh", "restart"],
  ["recover-server.sh", "stop"],
])("%s kills a server's Nomad that does not answer, before a %s can wake it", (file, action) => {
  put("curl", "#!/bin/sh\nexit 28\n");
  put("uptime", "600.00 1234.56\n");
  put("own.env", "VAULT_CLUSTER_ADDR=https://10.0.0.1:8201 VAULT_RAFT_NODE_ID=i-1");
  put("node-id", "id");
  // systemd refuses to kill a unit without a process.
  put("systemctl", '#!/bin/sh\necho "$*" >>calls\n[ "$1" != kill ]\n');
  const script = readFileSync(join(REPOSITORY, "infra/restart-agents", file), "utf8")
    .replace("{{ Units }}", "nomad")
    .replace("{{ Action }}", action)
    .replace(/\/(proc|etc|opt)\/[\w./]*?(uptime|own\.env|node-id)/g, "./$2");
  const env = { PATH: `${folder}:${process.env.PATH}` };
  expect(spawnSync("sh", ["-c", script], { cwd: folder, env }).status).toBe(0);
  expect(readFileSync(join(folder, "calls"), "utf8")).toBe(
    `kill --kill-who=main --signal=KILL nomad\n${action} nomad\n`,
  );
});
