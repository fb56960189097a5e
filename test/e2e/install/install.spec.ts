import { spawn } from "node:child_process";
import { once } from "node:events";
import {
  cpSync,
  globSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";
import { afterAll, describe, expect, it } from "vitest";
import { FUNCTION_NAMES } from "../../../core/contracts/functions.ts";
import { startProxy } from "../../helpers/proxy.ts";
import { ACCOUNT, harmless, REGION, REPOSITORY } from "../machinery/processes.ts";
import { itDeploysAsPlanned } from "./deployments.ts";
import { itKeepsVolumes } from "./kept-volume.ts";
import { startLocal } from "./local-cluster.ts";
import { copyRepository, npm, pack, run, USER_PATH } from "./tarball.ts";
import { itCanBeUndone } from "./trial.ts";

// With a space, as in many home folders.
const root = mkdtempSync(join(tmpdir(), "drover install-"));
afterAll(() => rm(root, { recursive: true }));

const repository = await copyRepository(root);
const packed = pack(repository);

/** A user's shell, without credentials. */
const SHELL = {
  ...harmless(process.env),
  PATH: USER_PATH,
  HOME: root,
  AWS_REGION: REGION,
  AWS_EC2_METADATA_DISABLED: "true",
  CHECKPOINT_DISABLE: "1",
  // CloudFormation's own rules take long, and the tests of the templates apply them.
  CDK_VALIDATION: "false",
};

/** Installs into an empty folder. @returns the package's folder, and how to run its command in the empty one. */
async function install(name: string, spec: string, isGlobal: boolean) {
  const folder = join(root, name);
  const prefix = join(root, `${name} prefix`);
  mkdirSync(folder);
  writeFileSync(join(folder, "package.json"), '{ "type": "module" }');
  // Makes an error of the warning ERESOLVE.
  const strict = spec.endsWith(".tgz") ? ["--strict-peer-deps"] : [];
  await npm(
    folder,
    "install",
    ...strict,
    spec,
    ...(isGlobal ? ["--global", "--prefix", prefix] : []),
  );
  const home = join(isGlobal ? join(prefix, "lib") : folder, "node_modules/drover");
  const bin = join(isGlobal ? join(prefix, "bin") : join(folder, "node_modules/.bin"), "drover");
  if (isGlobal) {
    // An app can't import a global package unless it is linked.
    mkdirSync(join(folder, "node_modules"));
    symlinkSync(home, join(folder, "node_modules/drover"));
    symlinkSync(join(home, "node_modules/aws-cdk-lib"), join(folder, "node_modules/aws-cdk-lib"));
  }
  return { folder, home, bin, drover: (...args: string[]) => run(folder, SHELL, bin, ...args) };
}

const url = `git+${pathToFileURL(repository)}`;
const WAYS = [
  ["the tarball in a project", packed, false],
  ["the tarball globally", packed, true],
  ["the git URL in a project", url, false],
  ["the git URL globally", url, true],
] as const;
const installs = new Map();
// All come first: the demo runs in real time, and must not starve.
await Promise.all(
  WAYS.map(async ([name, spec, isGlobal]) =>
    installs.set(name, await install(name, await spec, isGlobal)),
  ),
);

it("plays the demo in real time", async () => {
  const { drover } = installs.get(WAYS[0][0]);
  expect(await drover("demo")).toMatch(/Drover +\* .*No task was killed/s);
});

// This story loads all that the demo needs, and waits for nothing.
it.each(WAYS.slice(1))("%s starts the local stack", async (name) => {
  const timeline = await installs.get(name).drover("demo", "--story", "first-start");
  expect(timeline).toMatch(/Drover +\* .*set up and restored/s);
});

it.concurrent.for([
  [WAYS[0][0], "scale-in"],
  [WAYS[3][0], "power-loss"],
])("%s runs the drill %s on a local cluster", async ([name, drill], { onTestFinished }) => {
  const { folder, bin } = installs.get(name);
  const { env, stop } = await startLocal(bin, SHELL);
  onTestFinished(stop);
  expect(await run(folder, env, bin, "drill", drill, "--yes")).toMatch(
    /^ok .* of \d\d+ simulated requests failed/,
  );
});

it.for([WAYS[0][0], WAYS[3][0]])(
  "%s shows the status through a proxy",
  async (name, { onTestFinished }) => {
    const { folder, bin } = installs.get(name);
    const { env, stop } = await startLocal(bin, SHELL);
    onTestFinished(stop);
    const proxy = await startProxy(env.AWS_ENDPOINT_URL);
    onTestFinished(proxy.stop);
    const behind = { ...env, ...proxy.variables, DROVER_CONFIG_FILE: undefined };
    await run(folder, env, bin, "mode", "pause", "--reason", "upgrade");
    expect(await run(folder, behind, bin, "status")).toMatch(/^Mode +PAUSED until/m);
    expect(proxy.hosts).not.toEqual([]);
  },
);

// The SDK loads its providers of credentials lazily, so they are chunks of their own.
it("takes credentials from a profile", async ({ onTestFinished }) => {
  const { folder, bin } = installs.get(WAYS[0][0]);
  const local = await startLocal(bin, SHELL);
  onTestFinished(local.stop);
  const {
    AWS_ACCESS_KEY_ID: AccessKeyId,
    AWS_SECRET_ACCESS_KEY: SecretAccessKey,
    ...env
  } = local.env;
  writeFileSync(join(folder, "keys"), JSON.stringify({ Version: 1, AccessKeyId, SecretAccessKey }));
  writeFileSync(join(folder, "profiles"), "[profile ops]\ncredential_process = cat keys\n");
  const withProfile = { ...env, AWS_CONFIG_FILE: "profiles", AWS_PROFILE: "ops" };
  expect(await run(folder, withProfile, bin, "status")).toContain("3 of 3 in service");
});

// Both sources give the same files (see below), but npm puts a global package's dependencies elsewhere.
describe.concurrent.each([WAYS[0], WAYS[3]])("%s", (name) => {
  const { folder, home, drover } = installs.get(name);

  it("writes a new cluster's configuration, and synthesizes it", async () => {
    await drover("init", "--new", "--account", ACCOUNT, "--output", "drover.yaml");
    expect(await drover("deploy", "--dry-run", "--out", "out")).toMatch(
      /Deploy Foundation .*\n.*Copy the software.*Deploy Servers/s,
    );
    expect(globSync("out/asset.*/infra/policies/nomad-drover.hcl", { cwd: folder })).toHaveLength(
      1,
    );
  });

  it("has the changelog, and the example that the manual copies", async () => {
    expect(await drover("docs", "changelog")).toMatch(/^# Changelog$/m);
    expect(globSync("dist/examples/hello/Dockerfile", { cwd: home })).toHaveLength(1);
  });

  it("packages for Terraform", async () => {
    await drover("package", join(home, "dist/examples/attach.yaml"));
    const written = readdirSync(join(folder, "drover-package"), { recursive: true });
    expect(written).toEqual(
      expect.arrayContaining([
        "template.json",
        "terraform/main.tf",
        expect.stringMatching(/^sweep-.*zip$/),
      ]),
    );
  });

  it("type-checks and synthesizes the example app", async () => {
    cpSync(join(home, "dist/examples/cdk-app.ts"), join(folder, "app.ts"));
    // Types that did not resolve would accept anything.
    writeFileSync(
      join(folder, "wrong.ts"),
      `import type { ConfigInput } from "drover";
       // @ts-expect-error
       export const mode: ConfigInput["mode"] = "sleep";`,
    );
    const tsc = join(REPOSITORY, "node_modules/.bin/tsc");
    const options = ["--noEmit", "--strict", "--skipLibCheck", "--module", "nodenext"];
    await run(folder, SHELL, tsc, ...options, "app.ts", "wrong.ts");
    await run(folder, { ...SHELL, CDK_OUTDIR: "app.out" }, "node", "app.ts");
    const [template = ""] = globSync(join(folder, "app.out/*.template.json"));
    expect(readFileSync(template, "utf8")).toContain("AWS::AutoScaling::LifecycleHook");
  });
});

describe.concurrent("the package", () => {
  const { folder, home, bin } = installs.get(WAYS[0][0]);
  const filesOf = (cwd: string) => globSync("{bin,dist}/**/*.*", { cwd }).sort();

  it("has no finding of publint's", async () => {
    const publint = join(REPOSITORY, "node_modules/.bin/publint");
    expect(await run(root, SHELL, publint, "--strict", await packed)).toContain("All good!");
  });

  it("is the same from each source, and has neither tests nor TypeScript to run", () => {
    const files = filesOf(home);
    const used = files.filter(
      (file) => !/\.(map|d\.ts)$/.test(file) && statSync(join(home, file)).isFile(),
    );
    for (const other of installs.values()) {
      expect(filesOf(other.home)).toEqual(files);
      const differs = (file: string) =>
        !readFileSync(join(other.home, file)).equals(readFileSync(join(home, file)));
      expect(used.filter(differs)).toEqual([]);
    }
    expect(files.filter((file) => /(?<!\.d)\.ts$|\.test\./.test(file))).toEqual([
      "dist/examples/cdk-app.ts",
    ]);
  });

  it("has the SDK bundled with its licence, and leaves the CDK and OpenPGP.js to npm", () => {
    const installed = readdirSync(join(folder, "node_modules"));
    expect(installed).not.toContain("@aws-sdk");
    expect(installed).toEqual(expect.arrayContaining(["aws-cdk-lib", "constructs", "openpgp"]));
    const notices = readFileSync(join(home, "dist/THIRD-PARTY-NOTICES.txt"), "utf8");
    expect(notices).toMatch(/^@aws-sdk\/client-ec2 [^=]*Apache License/m);
    expect(notices).not.toMatch(/^(aws-cdk-lib|constructs|openpgp) /m);
  });

  it("leaves the project's Node alone", () => {
    expect(readdirSync(join(folder, "node_modules/.bin"))).not.toContain("node");
  });

  it("has every function, and all that its modules import", async () => {
    const modules = globSync("dist/{chunks,cli,infra}/*.js", { cwd: home });
    const functions = FUNCTION_NAMES.map((name) => `dist/functions/${name}/index.mjs`);
    const script = `
      for (const path of ${JSON.stringify(modules)}) await import("./" + path);
      for (const path of ${JSON.stringify(functions)}) console.log(typeof (await import("./" + path)).handler);`;
    const printed = await run(home, SHELL, "node", "--input-type=module", "-e", script);
    expect(printed).toBe("function\n".repeat(functions.length));
    expect(filesOf(home)).toEqual(expect.arrayContaining(functions.map((path) => `${path}.map`)));
  });

  it("serves the console of a local cluster", async ({ onTestFinished }) => {
    const child = spawn(bin, ["local"], {
      cwd: root,
      env: SHELL,
      stdio: ["ignore", "pipe", "inherit"],
    });
    const ended = once(child, "exit");
    onTestFinished(async () => void (child.kill("SIGINT") && (await ended)));
    let origin = "";
    for await (const line of createInterface(child.stdout)) {
      origin = /(http:\S+)\/#token=/.exec(line)?.[1] ?? "";
      if (origin) break;
    }
    const page = await (await fetch(origin)).text();
    const paths = [...page.matchAll(/(?:href|src)="(\/[^"]+)"/g)].map(([, path]) => path);
    expect(paths).toEqual(expect.arrayContaining(["/app.ts", "/parts.ts", "/lib/preact"]));
    for (const path of paths) {
      const answer = await fetch(`${origin}${path}`);
      const imports = [...(await answer.text()).matchAll(/from "\.(\/[^"]+)"/g)];
      expect(answer.status, path).toBe(200);
      expect(paths).toEqual(expect.arrayContaining(imports.map(([, imported]) => imported)));
    }
  });
});

itCanBeUndone(installs.get(WAYS[0][0]).bin, join(root, "trials"), SHELL.PATH);
itDeploysAsPlanned(installs.get(WAYS[0][0]).bin, join(root, "deployments"), SHELL.PATH);
itKeepsVolumes(installs.get(WAYS[0][0]).bin, join(root, "volumes"), SHELL.PATH);
