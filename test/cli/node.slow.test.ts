import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { DEFAULT_LOCAL_CONFIG } from "../../local/stack/config.ts";
import { startLocalStack } from "../../local/stack/stack.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { reply, startScriptedServer } from "../helpers/scripted-server.ts";
import { drover } from "./in-process.ts";

const ID = "mi-0123456789abcdef0";
const DEPLOYED = {
  AWS_REGION: "eu-central-1",
  CIDR: "192.0.2.0/24",
  DEPLOYMENT: "drover",
  FILES: "s3://assets/files.zip",
  PARAMETER_PATH: "/drover/nodes",
  PROGRAMS: "",
  SERVERS: "servers.drover.internal",
  SOFTWARE: "software",
  SSM_DOWNLOADS: "https://downloads.example",
};

/** A scripted Systems Manager, and a machine whose programs are stand-ins. */
async function setUp(deployed = {}, Status = "Success") {
  const folder = mkdtempSync(join(tmpdir(), "drover-node-"));
  const write = (name: string, text: string) => {
    mkdirSync(dirname(join(folder, name)), { recursive: true });
    writeFileSync(join(folder, name), text, { mode: 0o755 });
  };
  const read = (name: string) =>
    existsSync(join(folder, name)) ? readFileSync(join(folder, name), "utf8") : "";
  const play = (name: string, script = "") =>
    write(`bin/${name}`, `#!/bin/bash\necho "${name} $*" >>${folder}/calls\n${script}`);
  const answers: Record<string, object> = {
    GetParameters: {
      Parameters: [
        {
          Name: "/drover/drover/sites/berlin",
          Value: JSON.stringify({ ...DEPLOYED, ...deployed }),
        },
      ],
    },
    CreateActivation: { ActivationId: "first", ActivationCode: "it's $secret" },
    DescribeInstanceInformation: { InstanceInformationList: [{ InstanceId: ID }] },
    SendCommand: { Command: { CommandId: "command" } },
    GetCommandInvocation: { Status },
  };
  const asked = new Map<string, unknown>();
  const actions: string[] = [];
  const ssm = await startScriptedServer(({ headers, body }, response) => {
    const action = String(headers["x-amz-target"]).replace("AmazonSSM.", "");
    actions.push(action);
    asked.set(action, JSON.parse(body));
    reply(response, 200, answers[action] ?? {});
  });
  onTestFinished(() => ssm.close().then(() => rmSync(folder, { recursive: true })));
  const example = readFileSync(join(REPOSITORY, "examples/attach.yaml"), "utf8");
  const attach = example.replace(/^runbooks:\n( .*\n)+/m, "");
  write(
    "drover.yaml",
    `${attach}introduction: {}\nplatform: {sites: [{name: berlin, cidr: 192.0.2.0/24}]}\n`,
  );
  const environment = {
    AWS_ENDPOINT_URL_SSM: ssm.address,
    AWS_ENDPOINT_URL_STS: "http://127.0.0.1:1",
    DROVER_CONFIG_FILE: join(folder, "drover.yaml"),
    AWS_ACCESS_KEY_ID: "a",
    AWS_SECRET_ACCESS_KEY: "b",
  };
  const node = (...args: string[]) =>
    drover(["node", ...args, "--config", join(folder, "drover.yaml")], environment);

  write("etc/hosts", "127.0.0.1 localhost\n10.0.0.9 servers.drover.internal # drover");
  for (const name of ["systemctl", "flock", "gpg", "openssl"]) play(name);
  play("id", "echo 0");
  play("ip", "echo 192.0.2.7");
  play("aws", "[ $1 = s3 ] || printf '10.0.0.1\\t10.0.0.2\\n'");
  play("curl", `cp ${folder}/bin/ssm-setup-cli .`);
  play(
    "ssm-setup-cli",
    `install -D /dev/stdin ${folder}/var/lib/amazon/ssm/registration <<<'{"ManagedInstanceID":"${ID}"}'`,
  );
  play("install.sh");
  play(
    "python3",
    `touch {nomad,consul}-site.json; cp ${folder}/bin/install.sh "${REPOSITORY}/infra/machines/find-servers.sh" .`,
  );
  const env = { PATH: `${folder}/bin:${process.env.PATH}`, DESTDIR: folder };
  const shell = (input: string) => spawnSync("bash", { input, env, cwd: folder, encoding: "utf8" });
  /** @param prelude a file that the shell reads before the script. */
  const add = async (prelude = "none") => shell(`${read(prelude)}\n${(await node("add")).stdout}`);
  return { node, add, shell, asked, actions, answers, read, write, play, environment };
}

it("the script registers one machine, finds the servers and installs; a second run registers nothing", async () => {
  const { add, asked, read } = await setUp();
  for (const _run of [1, 2]) expect(await add()).toMatchObject({ status: 0, stderr: "" });
  expect(asked.get("CreateActivation")).toMatchObject({
    IamRole: "drover-berlin",
    RegistrationLimit: 1,
  });
  expect(read("calls").match(/-activation-code .*/g)).toEqual(["-activation-code it's $secret"]);
  expect(read("calls")).toContain("install.sh software /drover/nodes");
  expect(read("etc/systemd/system/drover-join.service.d/site.conf")).toContain(`NODE_ID=${ID}`);
  expect(read("etc/hosts").match(/^\S+/gm)).toEqual(["127.0.0.1", "10.0.0.1", "10.0.0.2"]);
});

it("in an existing cluster it starts the machine's own drover-join", async () => {
  const { add, read } = await setUp({ SOFTWARE: "" });
  expect((await add()).status).toBe(0);
  expect(read("calls")).toContain("systemctl restart drover-join");
  expect(read("calls")).not.toContain("install.sh");
});

it.each([
  ["has no address in 192.0.2.0/24", "bin/ip"],
  ["is a node already", "var/lib/drover/activation"],
  ["for another purpose", "var/lib/amazon/ssm/registration"],
])("it does not register a machine of which it says: %s", async (message, emptyFile) => {
  const { add, read, write } = await setUp();
  write(emptyFile, "");
  expect(await add()).toMatchObject({ status: 1, stderr: expect.stringContaining(message) });
  expect(read("calls")).not.toContain("ssm-setup-cli");
});

it("it names a missing gpg, without which AWS's installer would stop", async () => {
  const { add, read, write } = await setUp();
  write("without-gpg", 'command() { [ "$2" != gpg ] && builtin command "$@"; }');
  const stderr = expect.stringContaining("install these programs first: gpg");
  expect(await add("without-gpg")).toMatchObject({ status: 1, stderr });
  expect(read("calls")).not.toContain("ssm-setup-cli");
});

it("the servers' addresses stay when EC2 lists none", async () => {
  const { add, read, play } = await setUp();
  play("aws");
  expect((await add()).stderr).toContain("no running server");
  expect(read("etc/hosts")).toContain("10.0.0.9");
});

const OTHER = "mi-0123456789abcdef1";

it.each([
  ["Success", 0, "Online", 0, 2, /updating mi-\w+0 .*\n {2}fine\nupdating mi-\w+1/],
  [
    "Failed",
    1,
    "Online",
    1,
    1,
    /fine\nmi-\w+0 was not updated.*the remaining machines are unchanged/,
  ],
  ["Failed", 75, "Online", 1, 2, /skipped: fine.*were not reached/s],
  ["Undeliverable", -1, "Online", 1, 2, /skipped: Systems Manager does not reach the machine/],
  ["Success", 0, "ConnectionLost", 1, 0, /were not reached, and are unchanged: mi-\w+0, mi-\w+1/],
])(
  "node update after %s with status %i, of machines that are %s",
  async (Status, ResponseCode, PingStatus, exit, sent, text) => {
    const { node, answers, asked } = await setUp();
    answers.DescribeInstanceInformation = {
      InstanceInformationList: [OTHER, ID].map((InstanceId) => ({ InstanceId, PingStatus })),
    };
    const updated = new Set();
    Object.defineProperty(answers, "GetCommandInvocation", {
      get() {
        const { InstanceIds, Parameters } = asked.get("SendCommand");
        if (Parameters.commands[0].includes("\ntrue\nEND_OF_SCRIPT")) return { Status: "Success" };
        updated.add(InstanceIds[0]);
        return { Status, ResponseCode, StandardOutputContent: "noise\ndrover: fine" };
      },
    });
    const { code, stdout, stderr } = await node("update");
    expect([code, updated.size]).toEqual([exit, sent]);
    expect(stdout + stderr).toMatch(text);
  },
);

it("node update refuses a name that is no site and no machine", async () => {
  const { node } = await setUp();
  expect((await node("update", "paris")).stderr).toContain("nor one of these sites: berlin");
});

it("the update restarts the agents whose files have changed, and fails if one does not come back", async () => {
  const { node, add, asked, answers, read, write, play, shell } = await setUp({ SOFTWARE: "" });
  answers.DescribeInstanceInformation = {
    InstanceInformationList: [{ InstanceId: ID, PingStatus: "Online" }],
  };
  play("systemctl", '[ "$1" != is-active ]');
  await add();
  await node("update");
  const update = () =>
    shell(
      `export PATIENCE_SECONDS=0 SETTLE_SECONDS=0\n${asked.get("SendCommand").Parameters.commands}`,
    );
  play("systemctl");
  expect(update()).toMatchObject({ status: 0, stdout: "drover: it is up to date\n" });
  write("etc/nomad.d/10-cluster.json", "{}");
  play("systemctl", '[ "$*" != "is-active --quiet nomad" ]');
  play("journalctl", "echo bad key");
  expect(update()).toMatchObject({
    status: 1,
    stderr: expect.stringMatching(/nomad is not healthy.*bad key/s),
  });
  play("systemctl");
  expect(update().stdout).toContain("has restarted nomad");
  expect(read("calls")).not.toContain("restart consul");
});

/** A machine that was added, and the script of its update. */
async function added(deployed = {}) {
  const machine = await setUp(deployed);
  machine.answers.DescribeInstanceInformation = {
    InstanceInformationList: [{ InstanceId: ID, PingStatus: "Online" }],
  };
  await machine.add();
  await machine.node("update");
  const { commands } = machine.asked.get("SendCommand").Parameters;
  const update = () => machine.shell(`export PATIENCE_SECONDS=0 SETTLE_SECONDS=0\n${commands}`);
  return { ...machine, update };
}

it("the first update in an existing cluster restarts no agent whose files stay the same", async () => {
  const { update, play, shell } = await added({ SOFTWARE: "" });
  play("systemctl");
  shell("rm -rf var/lib/drover/runs-with");
  expect(update()).toMatchObject({ status: 0, stdout: "drover: it is up to date\n" });
});

it("the update refuses to move a machine to another node pool", async () => {
  const { update, read, write } = await added();
  write("etc/nomad.d/50-site.json", '{"client": {"node_pool": "old"}}');
  expect(update()).toMatchObject({ status: 1, stderr: expect.stringContaining("add it again") });
  expect(read("etc/nomad.d/50-site.json")).toContain("old");
});

it("the update of a machine that has not joined yet waits for no agent", async () => {
  const { update, play } = await added();
  play("systemctl", "[[ $1 != is-* ]]");
  expect(update().status).toBe(0);
});

it("a machine that is lost during its update stops the others' update", async () => {
  const { node, answers, actions } = await setUp();
  answers.DescribeInstanceInformation = {
    InstanceInformationList: [OTHER, ID].map((InstanceId) => ({
      InstanceId,
      PingStatus: "Online",
    })),
  };
  const statuses = ["Success", "InProgress"];
  Object.defineProperty(answers, "GetCommandInvocation", {
    get: () => ({ Status: statuses.shift() ?? "Undeliverable" }),
  });
  expect((await node("update")).stderr).toContain("the remaining machines are unchanged");
  expect(actions.filter((each) => each === "SendCommand")).toHaveLength(2);
});

it("a machine that is off, but still listed as online, is skipped before it gets the update", async () => {
  const { node, answers, asked } = await setUp();
  answers.DescribeInstanceInformation = {
    InstanceInformationList: [{ InstanceId: ID, PingStatus: "Online" }],
  };
  const invocations = [{ Status: "InProgress" }];
  Object.defineProperty(answers, "GetCommandInvocation", {
    get: () => invocations.shift() ?? { Status: "TimedOut", StatusDetails: "DeliveryTimedOut" },
  });
  expect((await node("update")).stderr).toContain(`were not reached, and are unchanged: ${ID}`);
  expect(asked.get("SendCommand").Parameters.executionTimeout).toEqual(["30"]);
});

it("the update changes nothing on a machine whose link is cut", async () => {
  const { update, read, write, play } = await added();
  play("curl", "exit 28");
  write("calls", "");
  expect(update().status).toBe(75);
  expect(read("calls")).not.toMatch(/aws|systemctl/);
});

it("node remove touches neither a stranger nor a machine that it can't drain", async () => {
  const { node, asked } = await setUp();
  expect((await node("remove", "mi-0fffffffffffffff0", "--force")).stderr).toContain("no site");
  expect((await node("remove", ID)).stderr).toContain("a drain needs runbooks.principals");
  expect([...asked.keys()]).toEqual(["DescribeInstanceInformation"]);
});

it.each([
  ["Success", /^$/],
  ["TimedOut", /did not confirm/],
])("node remove --force deregisters after the command's %s", async (status, warning) => {
  const { node, asked } = await setUp({}, status);
  expect(await node("remove", ID, "--force")).toMatchObject({
    code: 0,
    stderr: expect.stringMatching(warning),
  });
  expect([...asked].at(-1)).toEqual(["DeregisterManagedInstance", { InstanceId: ID }]);
});

it("node remove stops and deregisters a machine only after Drover has drained it", async () => {
  const { node, asked, answers, read, write, environment } = await setUp();
  // Its deployment has no such site.
  const stack = await startLocalStack({ config: DEFAULT_LOCAL_CONFIG });
  onTestFinished(() => stack.stop());
  const { DROVER_CONFIG_FILE } = environment;
  Object.assign(environment, stack.environment, { DROVER_CONFIG_FILE });
  write(
    "drover.yaml",
    `${read("drover.yaml")}runbooks: {principals: ["arn:aws:iam::123456789012:root"]}`,
  );
  const { code, stdout, stderr } = await node("remove", ID);
  expect([code, stdout + stderr]).toEqual([
    1,
    expect.stringContaining(`no configured group contains ${ID}`),
  ]);
  expect([...asked.keys()]).toEqual(["DescribeInstanceInformation"]);

  // One of its instances stands in for a machine of the site, which would take minutes to join.
  const InstanceId = "i-0123456789abcdef0";
  answers.DescribeInstanceInformation = { InstanceInformationList: [{ InstanceId }] };
  expect(await node("remove", InstanceId)).toMatchObject({
    code: 0,
    stdout: expect.stringMatching(/cordoned until.*stopping the agents.*deregistered/s),
  });
  expect(asked.get("SendCommand")).toMatchObject({ InstanceIds: [InstanceId] });
  expect(asked.get("DeregisterManagedInstance")).toEqual({ InstanceId });
});
