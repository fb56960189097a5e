import { execFile } from "node:child_process";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline/promises";
import { promisify } from "node:util";
import { CloudFormationClient } from "@aws-sdk/client-cloudformation";
import { S3Client } from "@aws-sdk/client-s3";
import { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { afterAll, describe, expect, it, onTestFinished, vi } from "vitest";
import { copySoftware, readParameter } from "../../cli/commands/software.ts";
import { checkQuotas, checkSettings } from "../../cli/deploy/account.ts";
import { preview } from "../../cli/deploy/preview.ts";
import { readDeployed } from "../../cli/plan/deployed.ts";
import { withToolkit } from "../../cli/toolkit.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { softwareParameters } from "../../infra/machines/software.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { drover } from "./in-process.ts";
import { AssetBucket } from "./plan/asset-bucket.ts";

// What is decided before the toolkit runs. test/e2e/real/templates.test.ts deploys with the real one.
vi.mock("../../cli/toolkit.ts", () => ({ withToolkit: vi.fn() }));
vi.mock("../../cli/commands/software.ts", () => ({
  copySoftware: vi.fn(),
  readParameter: vi.fn(),
}));
vi.mock("../../cli/plan/deployed.ts", () => ({ readDeployed: vi.fn() }));
vi.mock("../../cli/deploy/account.ts");
vi.mock("../../cli/deploy/preview.ts");
vi.mock("node:readline/promises");
vi.mock("../../views/outdated.ts", () => ({
  readOutdatedOf: async (groups) => [{ group: groups[0], ids: ["i-1"] }],
}));
vi.mock("../../cli/caller.ts", () => ({
  findAccount: async () => {},
  readCaller: async () => "a pipeline",
  findRegion: async () => {},
}));

const FILE = join(REPOSITORY, "examples/small.yaml");
const { name, account, region } = readConfigFile(FILE);
const { bucket, copied } = softwareParameters(name);
const COMPLETE = { "/bootstrap": "30", [bucket]: "software", [copied]: "software" };
const DENIED = Object.assign(new Error("not authorized"), { name: "AccessDeniedException" });

const folder = mkdtempSync(join(tmpdir(), "drover-deploy-"));
afterAll(() => rmSync(folder, { recursive: true }));

function writeAssembly(to: string, deployment = name, hasEmptyStack = false, hasNetwork = false) {
  const stack = (id: string, ...dependencies: string[]) => ({
    [id]: {
      type: "aws:cloudformation:stack",
      environment: `aws://${account}/${region}`,
      dependencies: [...dependencies, `${id}.assets`],
      properties: {
        stackName: `${deployment}-${id.toLowerCase()}`,
        templateFile: id === "Images" ? "empty.json" : "template.json",
        bootstrapStackVersionSsmParameter: "/bootstrap",
      },
    },
  });
  const artifacts = {
    ...stack("Servers", "Automation"),
    ...stack("Automation", "Foundation"),
    ...(hasNetwork
      ? { ...stack("Foundation", "Network"), ...stack("Network") }
      : stack("Foundation")),
    ...(hasEmptyStack && stack("Images", "Foundation")),
  };
  mkdirSync(to, { recursive: true });
  const violations = [{ severity: "warning", description: "name your own roles" }];
  const files = {
    manifest: { artifacts },
    template: { Resources: { Key: { Type: "AWS::KMS::Key", DeletionPolicy: "Retain" } } },
    empty: { Resources: { Empty: { Type: "AWS::CloudFormation::WaitConditionHandle" } } },
    "validation-report": { pluginReports: [{ violations }] },
  };
  for (const [file, content] of Object.entries(files))
    writeFileSync(join(to, `${file}.json`), JSON.stringify(content));
}

/** @param later what is deployed after the first stack. @returns also what was done after the synthesis, and the record. */
async function deploy(
  args,
  {
    parameters = {},
    stacks = {},
    failing = "",
    isDenied = false,
    mayUnprotect = true,
    deployed = {},
    later = deployed,
    environment = {},
    repairedBy = "--exclusively",
  } = {},
) {
  const done: string[] = [];
  vi.mocked(readDeployed).mockImplementation(async () => ({
    stacks: [],
    facts: {},
    ...deployed,
    ...(done.length > 0 && later),
  }));
  const assets = new AssetBucket();
  vi.spyOn(S3Client.prototype, "send").mockImplementation((call) => assets.answer(call));
  let isLinted = false;
  const run = async ([command, ...rest]) => {
    isLinted ||= command === "synth";
    if (command === "synth") writeAssembly(rest.at(-1));
    else done.push([command, ...rest.slice(0, -2)].join(" ").replace(" --exclusively", ""));
    if (rest.includes(repairedBy) && !isDenied)
      stacks = { ...stacks, [rest[0].toLowerCase()]: "UPDATE_COMPLETE" };
    return rest.includes(failing) ? 1 : 0;
  };
  vi.mocked(preview).mockImplementation(async (_config, to) => writeAssembly(to));
  vi.mocked(withToolkit).mockImplementation((_file, work) => work({ folder, run }));
  vi.mocked(copySoftware).mockImplementation(async () => void done.push("software"));
  vi.mocked(readParameter).mockImplementation(async (parameter) => {
    if (isDenied && parameter === "/bootstrap") throw DENIED;
    return parameters[parameter];
  });
  vi.spyOn(CloudFormationClient.prototype, "send").mockImplementation(async ({ input }) => {
    if ("EnableTerminationProtection" in input)
      return mayUnprotect ? done.push(`unprotect ${input.StackName}`) : Promise.reject(DENIED);
    const StackStatus = stacks[input.StackName.slice(name.length + 1)];
    if (StackStatus) return { Stacks: [{ StackStatus, EnableTerminationProtection: true }] };
    throw isDenied ? DENIED : new Error(`Stack with id ${input.StackName} does not exist`);
  });
  return {
    done,
    ...(await drover(["deploy", "--config", FILE, ...args], environment)),
    ...assets.record,
    isLinted,
  };
}

describe("drover deploy", () => {
  it.each([
    ["a deployment", true, ["--yes"]],
    ["a dry run", false, ["--dry-run"]],
    ["templates for --app", true, ["--dry-run", "--out", join(folder, "linted")]],
  ])("runs the linter for %s: %s", async (_, expected, args) => {
    const { isLinted, stdout } = await deploy(args);
    expect([isLinted, /leaves out .* linter/.test(stdout)]).toEqual([expected, !expected]);
  });

  it("warns that notifications reach nobody", async () => {
    const { code, stderr } = await deploy(["--yes"]);
    expect([code, stderr]).toEqual([0, expect.stringContaining("there are no recipients")]);
  });

  const existing = (more = {}) => ({
    parameters: COMPLETE,
    stacks: {
      foundation: "CREATE_COMPLETE",
      automation: "CREATE_COMPLETE",
      servers: "CREATE_COMPLETE",
    },
    deployed: { config: { ...readConfigFile(FILE), ...more } },
  });

  it.each([
    ["a first deployment", true, ["--yes"], {}],
    ["its dry run", true, ["--dry-run"], {}],
    ["an update", false, ["--yes"], existing()],
  ])("%s names the mode: %s", async (_, expected, args, account) => {
    const { stdout } = await deploy(args, account);
    expect(/Mode: act. Drover will\n {2}drain nodes.*small-default/.test(stdout)).toBe(expected);
  });

  it.each([
    ["a new deployment asks once", "y", {}, [1, 5, 3]],
    ["a refused one changes nothing", "n", {}, [1, 0, 0]],
    ["an update leaves the question to the CDK", "n", existing(), [0, 3, 0]],
  ])("at a terminal, %s", async (_, answer, account, counts) => {
    vi.spyOn(process, "stdin", "get").mockReturnValue({ isTTY: true });
    const question = vi.fn(async () => answer);
    vi.mocked(createInterface).mockReturnValue({ question, close() {} });
    const { done, stdout } = await deploy([], account);
    const approved = done.filter((each) => each.includes("--require-approval never"));
    expect([question.mock.calls.length, done.length, approved.length]).toEqual(counts);
    expect(/month.*drover cdk diff --security-only/s.test(stdout)).toBe(counts[0] > 0);
  });

  it.each([
    ["observe", { mode: "observe" }, ["drover mode act"]],
    ["observe", { groups: { web: { mode: "observe" } } }, ["drover mode act --group web"]],
    ["observe", { mode: "pause" }, ["drover mode resume"]],
    ["observe", {}, null],
    ["act", { mode: "observe" }, null],
  ])("says what overrides a change from mode: %s to act: %j", async (mode, Item, commands) => {
    vi.spyOn(DynamoDBDocumentClient.prototype, "send").mockResolvedValue({ Item });
    const environment = { DROVER_TABLE: `${name}-automation-Nodes1` };
    const { code, stderr } = await deploy(["--yes"], { ...existing({ mode }), environment });
    expect([code, stderr.match(/drover mode .*(?= --config)/g)]).toEqual([0, commands]);
  });

  it("takes an empty account through all steps, and rolls no new stack back", async () => {
    const { done, code, stdout } = await deploy(["--yes"]);
    expect(done).toEqual([
      `bootstrap aws://${account}/${region}`,
      "deploy Foundation --no-rollback --require-approval never",
      "software",
      "deploy Automation --no-rollback --require-approval never",
      "deploy Servers --no-rollback --require-approval never",
    ]);
    expect([code, stdout]).toEqual([0, expect.stringContaining("Next: drover verify --config")]);
  });

  it.each(["CREATE_FAILED", "UPDATE_FAILED"])(
    "goes on with a stack in %s, and lets updates roll back and ask for approval",
    async (servers) => {
      const stacks = {
        foundation: "CREATE_COMPLETE",
        automation: "UPDATE_ROLLBACK_COMPLETE",
        servers,
      };
      const { done } = await deploy([], { parameters: COMPLETE, stacks });
      expect(done).toEqual([
        "deploy Foundation",
        "deploy Automation",
        "deploy Servers --no-rollback",
      ]);
    },
  );

  it("has only the new stacks of a rebuild take over resources, and only by a change set", async () => {
    const file = join(folder, "rebuilt.yaml");
    const setting = `$&\n  sealKeyArn: arn:aws:kms:${region}:${account}:key/1`;
    writeFileSync(file, readFileSync(FILE, "utf8").replace(/^cluster:/m, setting));
    const { done } = await deploy(["--config", file], {
      parameters: COMPLETE,
      stacks: { foundation: "CREATE_COMPLETE", servers: "CREATE_FAILED" },
      deployed: {
        stacks: ["Foundation", "Servers"].map((id) => ({
          id,
          resources: {},
          outputs: [],
          parameters: [],
        })),
      },
      repairedBy: "direct",
    });
    expect(done).toEqual([
      "deploy Foundation",
      "deploy Automation --no-rollback --import-existing-resources",
      "deploy Servers --no-rollback --import-existing-resources",
      "deploy Servers --no-rollback --method direct --force",
    ]);
  });

  const KEY = { Type: "AWS::KMS::Key", DeletionPolicy: "Retain", Properties: {} };
  it.each([
    ["Foundation", "ROLLBACK_COMPLETE", {}, [`unprotect ${name}-foundation`]],
    ["Network", "CREATE_FAILED", {}, [`unprotect ${name}-network`, "rollback Network"]],
    ["Network", "CREATE_FAILED", { resources: { Key: KEY } }, []],
    ["Network", "CREATE_FAILED", { mayUnprotect: false }, []],
    ["Network", "UPDATE_ROLLBACK_COMPLETE", {}, []],
    ["Servers", "CREATE_FAILED", {}, []],
  ])("prepares the protected stack %s in %s with %j: %j", async (id, status, more, expected) => {
    const { resources = {}, mayUnprotect } = more;
    const app = join(folder, "with-network");
    writeAssembly(app, name, false, true);
    const { done, code } = await deploy(["--app", app], {
      parameters: COMPLETE,
      stacks: { [id.toLowerCase()]: status },
      deployed: { stacks: [{ id, resources, outputs: [], parameters: [] }] },
      mayUnprotect,
    });
    expect([code, done.filter((line) => !line.startsWith("deploy"))]).toEqual([0, expected]);
  });

  it("copies the software again for the bucket of a new cluster with the same name", async () => {
    const { done } = await deploy([], { parameters: { ...COMPLETE, [bucket]: "another" } });
    expect(done).toContain("software");
  });

  it("stops at a stack that fails", async () => {
    const { done, code, stderr, last, lease } = await deploy([], {
      parameters: COMPLETE,
      failing: "Automation",
    });
    expect([last.isFinished, last.remaining, lease]).toEqual([
      false,
      ["Automation", "Servers"],
      undefined,
    ]);
    expect(done).toHaveLength(2);
    expect([code, stderr]).toEqual([1, expect.stringContaining("you can run the command again")]);
  });

  it.each([
    ["direct", 0],
    ["nothing", 1],
  ])(
    "does not believe the toolkit's success for a failed stack that %s repairs",
    async (repairedBy, expected) => {
      const { done, code, stdout } = await deploy([], {
        parameters: COMPLETE,
        stacks: { servers: "UPDATE_FAILED" },
        repairedBy,
      });
      expect(done.at(-1)).toBe("deploy Servers --no-rollback --method direct --force");
      expect([code, stdout.includes("is deployed")]).toEqual([expected, expected === 0]);
    },
  );

  it.each([
    ["quotas", checkQuotas],
    ["settings", checkSettings],
  ])("checks the account's %s before the first stack", async (_, check) => {
    vi.mocked(check).mockRejectedValueOnce(new Error("the account is not ready"));
    expect(await deploy(["--yes"])).toMatchObject({ done: [], code: 1 });
  });

  const MAX_SIZE = "cluster.pools.default.maxSize";
  const larger = ({ pools }) => Object.assign(pools[0], { maxSize: 50 });
  const redeploy = (earlier, args) => {
    const config = readConfigFile(FILE);
    earlier(config.cluster);
    return deploy(["--yes", ...args], { parameters: COMPLETE, deployed: { config } });
  };

  it.each([
    ["a loss with --yes alone", larger, [], `--confirm ${MAX_SIZE}`],
    [
      "a loss that is not named",
      larger,
      ["--confirm", "cluster.pools.default"],
      `--confirm ${MAX_SIZE}`,
    ],
    [
      "a refusal",
      ({ network }) => Object.assign(network, { cidr: "10.9.0.0/16" }),
      ["--confirm", "cluster.network.cidr"],
      "refuses",
    ],
  ])("touches no stack for %s", async (_name, earlier, args, message) => {
    expect(await redeploy(earlier, args)).toMatchObject({
      done: [],
      code: 1,
      stderr: expect.stringContaining(message),
    });
  });

  it("touches no stack of a release that is too old, and names the step", async () => {
    const deployed = { config: readConfigFile(FILE), facts: { release: "0.13.0" } };
    expect(await deploy(["--yes", "--roll"], { parameters: COMPLETE, deployed })).toMatchObject({
      done: [],
      code: 1,
      stdout: expect.stringMatching(/Install\s+Drover\s+0\.14\.0/),
      stderr: expect.stringContaining("the plan refuses release"),
    });
  });

  it("needs --roll for an upgrade if the pools can't keep their versions", async () => {
    const running = { servers: [{ nomad: "2.0.0" }] };
    const deployed = { config: readConfigFile(FILE), facts: { running } };
    expect(await deploy([], { parameters: COMPLETE, deployed })).toMatchObject({
      done: [],
      code: 1,
      stderr: expect.stringContaining("Pass --roll"),
    });
  });

  describe("checks the plan before each stack", () => {
    const config = readConfigFile(FILE);
    const [{ name: pool, maxSize }] = config.cluster.pools;
    const stack = (id, resources = {}) => ({ id, resources, outputs: [], parameters: [] });
    const withGroup = (group, desired, ...states) => ({
      sizes: new Map([[`${name}-${group}`, desired]]),
      groups: new Map([
        [`${name}-${group}`, { desired, instances: states.map((state) => ({ id: "i-1", state })) }],
      ]),
    });
    const Group = {
      Type: "AWS::AutoScaling::AutoScalingGroup",
      DeletionPolicy: "Delete",
      Properties: { AutoScalingGroupName: `${name}-queue` },
    };
    const deployed = {
      config,
      stacks: [stack("Servers", { Group })],
      facts: withGroup(pool, maxSize + 1),
    };
    const confirmed = ["--confirm", MAX_SIZE, "--confirm", "Servers/Group"];

    it.each([
      ["another deployment has changed the stack Servers", { stacks: [stack("Servers")] }, 1],
      [
        "another deployment is running",
        { stacks: [{ ...deployed.stacks[0], status: "UPDATE_IN_PROGRESS" }] },
        1,
      ],
      ["terminates 2 instances", { facts: withGroup(pool, maxSize + 2) }, 1],
      ["can't be read any more", { unread: "not authorized" }, 1],
      ["queue would be deleted, and is not empty", { facts: withGroup("queue", 0, "Standby") }, 2],
    ])("and stops: %s", async (why, later, count) => {
      const { done, code, stderr } = await deploy(confirmed, {
        parameters: COMPLETE,
        deployed,
        later,
      });
      expect([done.length, code, stderr]).toEqual([count, 1, expect.stringContaining(why)]);
    });

    it.each([
      ["for a loss that was confirmed", deployed, {}],
      [
        "for an instance that is terminating",
        deployed,
        { facts: withGroup("queue", 0, "Terminating") },
      ],
      ["if it may not read the deployment that it creates", {}, { unread: "not authorized" }],
    ])("and goes on %s", async (_why, deployed, later) => {
      expect(await deploy(confirmed, { parameters: COMPLETE, deployed, later })).toMatchObject({
        code: 0,
        last: { by: expect.stringContaining("a pipeline"), isFinished: true },
      });
    });
  });

  it("carries out a confirmed loss, and ends with the rolls that are due", async () => {
    const { done, code, stdout } = await redeploy(larger, ["--confirm", MAX_SIZE]);
    expect([done.length, code]).toEqual([3, 0]);
    expect(stdout).toContain(
      `outdated instances: ${name}-servers. To replace them: drover deploy --roll`,
    );
  });

  it("goes ahead only with a confirmation if it may not read the deployment", async () => {
    const account = { parameters: COMPLETE, deployed: { unread: "not authorized" } };
    expect(await deploy(["--yes"], account)).toMatchObject({
      code: 1,
      done: [],
      stderr: expect.stringContaining("--confirm deployment"),
    });
    const { code, stdout } = await deploy(["--confirm", "deployment"], account);
    expect([code, stdout]).toEqual([0, expect.stringContaining("The edits are not checked")]);
  });

  it("does not bootstrap unasked", async () => {
    expect(await deploy([])).toMatchObject({
      done: [],
      code: 1,
      stderr: expect.stringContaining("--yes"),
    });
  });

  it("works with credentials that may not look at the bootstrap or the stacks", async () => {
    const { done, stderr } = await deploy([], { parameters: COMPLETE, isDenied: true });
    expect(done).toEqual(["deploy Foundation", "deploy Automation", "deploy Servers"]);
    expect(stderr).toContain("a failure rolls it back");
  });

  it.each([
    ["2027-01-31", /^(?!.*(was released|no security patches))/s],
    [
      "2029-02-15",
      /warning: Nomad \S+ was released.*warning: Lambda's runtime \S+ gets no security patches/s,
    ],
  ])("and init warn of old software as of %s", async (now, expected) => {
    vi.useFakeTimers({ now: new Date(now), toFake: ["Date"], shouldAdvanceTime: true });
    onTestFinished(() => void vi.useRealTimers());
    expect((await deploy(["--dry-run"])).stderr).toMatch(expected);
    const output = join(folder, `${now}.yaml`);
    const init = await drover(["init", "--new", "--account", "111111111111", "--output", output], {
      AWS_ENDPOINT_URL: "http://127.0.0.1:1",
      AWS_MAX_ATTEMPTS: "1",
    });
    expect(init.stderr).toMatch(expected);
  });

  it("only lists the steps in a dry run", async () => {
    const { done, code, stdout } = await deploy(["--dry-run", "--yes"]);
    expect([done, code, stdout]).toEqual([[], 0, expect.stringContaining("5. Deploy Servers")]);
  });

  it.each([[["--dry-run"]], [[]]])(
    "prints the warnings, the cost and what stays before it changes anything: %j",
    async (args) => {
      const { done, stdout, stderr } = await deploy(args);
      expect(done).toEqual([]);
      expect(stdout).toMatch(/about \$\d+ a month.*us-east-1.*3 KMS keys.*destroy.*Bootstrap/s);
      expect(stderr).toContain("warning: name your own roles");
    },
  );

  it.each([
    ["does not create", {}, []],
    ["empties", { stacks: { images: "CREATE_COMPLETE" } }, ["deploy Images"]],
    ["in doubt deploys", { isDenied: true }, ["deploy Images"]],
  ])("%s a stack that has no resources", async (_what, account, expected) => {
    const app = join(folder, "with-empty");
    writeAssembly(app, name, true);
    const { done, stdout } = await deploy(["--app", app], { parameters: COMPLETE, ...account });
    expect(done.filter((line) => line.includes("Images"))).toEqual(expected);
    expect(stdout.includes("Images")).toBe(expected.length > 0);
    expect((await deploy(["--app", app, "--dry-run"], account)).stdout).not.toContain("Images");
  });

  it.each([
    ["other", "is for another deployment"],
    ["empty", "contains no Drover stacks"],
  ])("refuses the %s folder as --app", async (app, message) => {
    writeAssembly(join(folder, "other"), `${name}-eu`);
    const result = await deploy(["--yes", "--app", join(folder, app)]);
    expect(result).toMatchObject({ done: [], code: 1, stderr: expect.stringContaining(message) });
  });
});

it("drover cdk passes its arguments, with paths from this folder, and the exit code", async () => {
  const run = vi.fn(async () => 3);
  vi.mocked(withToolkit).mockImplementation((_file, work) => work({ folder, run }));
  const args = ["deploy", "--all", "--config", FILE, "-O", "a.json", "--output=b"];
  expect((await drover(["cdk", ...args])).code).toBe(3);
  const here = (path: string) => join(process.cwd(), path);
  expect(run).toHaveBeenCalledWith([
    "deploy",
    "--all",
    "-O",
    here("a.json"),
    `--output=${here("b")}`,
  ]);
});

it.each([
  ["--app examples", `--app ${join(process.cwd(), "examples")}`],
  ["-a examples", `-a ${join(process.cwd(), "examples")}`],
  ["--app=examples", `--app=${join(process.cwd(), "examples")}`],
  ["--app my-command", "--app my-command"],
])("drover cdk takes %s from this folder only if it is a path", async (typed, passed) => {
  const run = vi.fn(async (_args: readonly string[]) => 0);
  vi.mocked(withToolkit).mockImplementation((_file, work) => work({ folder, run }));
  await drover(["cdk", "diff", "--config", FILE, ...typed.split(" ")]);
  expect(run.mock.calls[0][0].join(" ")).toBe(`diff ${passed}`);
});

describe("the entry point", () => {
  const start = (...args: string[]) => promisify(execFile)(process.execPath, args);
  const failure = (text: string) => ({ code: 1, stderr: expect.stringContaining(text) });
  const bin = join(REPOSITORY, "bin/drover.js");

  it.each(["9.11.2", "24.21.0", "25.9.0"])("fails on Node %s", async (version) => {
    const old = `data:text/javascript,Object.defineProperty(process.versions,"node",{value:"${version}"})`;
    await expect(start("--import", old, bin)).rejects.toMatchObject(failure("Node 26 or newer"));
  });

  it.each(["check-node.js", "prepare.js"])("scripts/%s fails on Node 24", async (script) => {
    const old = `data:text/javascript,Object.defineProperty(process.versions,"node",{value:"24.21.0"})`;
    await expect(start("--import", old, join(REPOSITORY, "scripts", script))).rejects.toMatchObject(
      failure("Node 26 or newer is needed"),
    );
  });

  it("fails in a package that npm has not built", async () => {
    mkdirSync(join(folder, "bin"));
    writeFileSync(join(folder, "bin/drover.mjs"), readFileSync(bin));
    await expect(start(join(folder, "bin/drover.mjs"))).rejects.toMatchObject(
      failure("--ignore-scripts=false"),
    );
  });
});
