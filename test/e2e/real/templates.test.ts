import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { promisify } from "node:util";
import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { afterAll, expect, it, vi } from "vitest";
import { copySoftware } from "../../../cli/commands/software.ts";
import { listGroups } from "../../../lambdas/clients/aws/auto-scaling.ts";
import { freePorts } from "../../../local/stack/consul-agents.ts";
import { leaveOutUnknownTypes } from "../machinery/deploy.ts";
import { ACCOUNT, harmless, LOGS, Processes, REGION, REPOSITORY } from "../machinery/processes.ts";
import { program } from "../machinery/programs.ts";
import { startMiniStack } from "../machinery/servers.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-templates-"));
const processes = new Processes(
  mkdtempSync(join(LOGS, "templates-")),
  new AbortController().signal,
);
afterAll(async () => {
  await processes.stopAll();
  rmSync(folder, { recursive: true });
});

const CDK = join(REPOSITORY, "node_modules/.bin/cdk");
const WITHOUT_CREDENTIALS = {
  ...harmless(process.env),
  HOME: folder,
  AWS_EC2_METADATA_DISABLED: "true",
};

const small = join(folder, "cluster.yaml");

it("what drover init --new prints can be synthesized without credentials", async () => {
  const init = [
    join(REPOSITORY, "bin/drover.ts"),
    "init",
    "--new",
    "--name",
    "small",
    "--account",
    ACCOUNT,
  ];
  const { stdout } = await promisify(execFile)(process.execPath, init, {
    env: WITHOUT_CREDENTIALS,
  });
  writeFileSync(small, stdout);
  const args = ["synth", "--quiet", "-c", `config=${small}`, "--output", join(folder, "small")];
  await processes.run({
    name: "cdk synth",
    command: CDK,
    args,
    env: WITHOUT_CREDENTIALS,
    cwd: REPOSITORY,
  });
});

it("every template passes cdk-nag and cfn-lint", { timeout: 600_000 }, async () => {
  // The CDK's own validation takes long, and `npm test` runs it in CI.
  vi.stubEnv("CDK_VALIDATION", "false");
  // cdk-nag is a part of the app: a finding fails the synthesis.
  const { EXAMPLES, ISOLATED } = await import("../../infra/automation-stack/examples.ts");
  const everyField = await import("../../infra/automation-stack/sample-stack.ts");
  const templates = [...Object.values(EXAMPLES), ISOLATED, everyField].flatMap(({ assembly }) =>
    assembly.stacks.map(({ templateFullPath }) => templateFullPath),
  );
  expect(templates.length).toBeGreaterThan(15);
  const accepted = [
    // The CDK writes DependsOn where a reference implies it.
    "W3005",
    // Zones are named on purpose, so that no subnet moves.
    "W3010",
  ];
  await processes.run({
    name: "cfn-lint",
    command: program("cfn-lint"),
    args: [
      "--format",
      "parseable",
      "--regions",
      REGION,
      "--ignore-checks",
      ...accepted,
      "--",
      ...templates,
    ],
    env: WITHOUT_CREDENTIALS,
    cwd: folder,
  });
});

it("the small example is deployed to MiniStack, in the steps of docs/cluster.md", async () => {
  const assembly = join(folder, "small");
  // What MiniStack lacks. It also boots no machine and holds none at a hook.
  expect(await leaveOutUnknownTypes(assembly)).toEqual([
    "AWS::EC2::EIP",
    "AWS::EC2::FlowLog",
    "AWS::EC2::NatGateway",
    "AWS::EC2::SecurityGroupIngress",
    "AWS::Events::EventBusPolicy",
    "AWS::SSM::Document",
    "Custom::VpcRestrictDefaultSG",
  ]);
  // Nor does it know Amazon Linux for Graviton.
  for (const file of globSync(join(assembly, "*.template.json"))) {
    writeFileSync(
      file,
      readFileSync(file, "utf8").replaceAll("kernel-default-arm64", "kernel-default-x86_64"),
    );
  }
  const [port = 0] = await freePorts(1);
  const env = await startMiniStack(processes, { port, folder });
  for (const name of Object.keys({ ...process.env, ...env })) vi.stubEnv(name, env[name]);
  const cdk = (...args: string[]) =>
    processes.run({ name: `cdk ${args[0]}`, command: CDK, args, env, cwd: folder });
  const deploy = (...stacks: string[]) =>
    cdk(
      "deploy",
      ...stacks,
      "--app",
      assembly,
      "--require-approval",
      "never",
      "--method",
      "direct",
    );
  await cdk("bootstrap", `aws://${ACCOUNT}/${REGION}`);
  await deploy("Foundation");
  await expect(deploy("Servers", "--exclusively")).rejects.toThrow("run-drover-software-first");

  const sha256 = createHash("sha256").update("plugins").digest("hex");
  const archives = [{ file: "cni-plugins-linux-arm64-v1.10.0.tgz", sha256 }];
  const download = vi.spyOn(globalThis, "fetch").mockResolvedValue(new Response("plugins"));
  await copySoftware(small, archives);
  await copySoftware(small, archives);
  expect(download).toHaveBeenCalledOnce();

  await deploy("--all");
  expect(
    await listGroups(new AutoScalingClient({}), ["small-servers", "small-default"]),
  ).toMatchObject([
    { AutoScalingGroupName: "small-servers", MinSize: 1 },
    { AutoScalingGroupName: "small-default", MinSize: 1, MaxSize: 3 },
  ]);
});
