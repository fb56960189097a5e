import { createHash } from "node:crypto";
import { globSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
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

const WITHOUT_CREDENTIALS = {
  ...harmless(process.env),
  HOME: folder,
  AWS_EC2_METADATA_DISABLED: "true",
};

const small = join(folder, "drover.yaml");

/** Runs the CLI in the folder. @returns what it printed. */
async function drover(env: NodeJS.ProcessEnv, ...args: string[]): Promise<string> {
  const name = `drover ${args.join(" ")}`;
  const command = [join(REPOSITORY, "bin/drover.ts"), ...args];
  await processes.run({ name, command: process.execPath, args: command, env, cwd: folder });
  return readFileSync(processes.logFile({ name }), "utf8");
}

it("what drover init --new writes can be synthesized without credentials", async () => {
  const init = [
    "init",
    "--new",
    "--name",
    "small",
    "--account",
    ACCOUNT,
    "--output",
    "drover.yaml",
  ];
  await drover(WITHOUT_CREDENTIALS, ...init);
  const steps = await drover(WITHOUT_CREDENTIALS, "deploy", "--dry-run", "--out", "small");
  expect(steps).toContain("Deploy Servers (small-servers)");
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

it("drover deploy creates the small example in MiniStack, and goes on after a failure", {
  timeout: 900_000,
}, async () => {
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
  const deploy = () =>
    drover({ ...env, NODE_OPTIONS: `--import ${offline}` }, "deploy", "--app", "small", "--yes");
  // HashiCorp's servers are out of reach.
  const offline = join(folder, "offline.mjs");
  writeFileSync(
    offline,
    `const { fetch } = globalThis;
     globalThis.fetch = (url, ...rest) =>
       String(url).startsWith("https:") ? Promise.reject(new Error("offline")) : fetch(url, ...rest);`,
  );
  await expect(deploy()).rejects.toThrow(/run the command again.*can't download/s);
  const early = ["cdk", "deploy", "Servers", "--exclusively", "--require-approval", "never"];
  await expect(drover(env, ...early, "--app", assembly)).rejects.toThrow(
    "run-drover-software-first",
  );

  const sha256 = createHash("sha256").update("plugins").digest("hex");
  const archives = [{ file: "cni-plugins-linux-arm64-v1.10.0.tgz", sha256 }];
  const download = vi.spyOn(globalThis, "fetch").mockResolvedValue(new Response("plugins"));
  await copySoftware(small, archives);
  await copySoftware(small, archives);
  expect(download).toHaveBeenCalledOnce();

  expect(await deploy()).toMatch(/It is bootstrapped.*Next: drover verify/s);
  expect(
    await listGroups(new AutoScalingClient({}), ["small-servers", "small-default"]),
  ).toMatchObject([
    { AutoScalingGroupName: "small-servers", MinSize: 1 },
    { AutoScalingGroupName: "small-default", MinSize: 1, MaxSize: 3 },
  ]);
});
