import { spawn, spawnSync } from "node:child_process";
import { hash } from "node:crypto";
import { once } from "node:events";
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { CommandFailed, Processes, REPOSITORY } from "../e2e/machinery/processes.ts";
import { cniPlugins, installPrograms, program } from "../e2e/machinery/programs.ts";
import { versionsUnderTest } from "./differences.ts";
import { buildDisk, DISK, SHOP_ROOT } from "./hosts/disk.ts";
import {
  CONFIG_FILE,
  FOLDER,
  HOST_SCRIPT,
  HUB,
  MACHINE_LOGS,
  STORY_FILE,
  synthesisVariables,
} from "./settings.ts";

const USAGE = `npm run test:machines -- [COMMAND]

  [vitest's options]   runs the tests: on the cluster that is up, or on one of their own
  up                   boots a cluster, and keeps it until Ctrl-C
  run COMMAND...       runs nomad, consul, vault, drover, curl or a shell as its operator
  on ID COMMAND...     runs a command on one of its machines
  deploy               synthesizes again: machines that are launched later get the new files
  disk                 only builds the hosts' disk

MACHINES_STORY chooses the story, which has a cluster of its own:

  machines             the default: configuration, restarts, logs, charts and an application
  replacements         a lost zone, upgrades, drills and healing
  outages              a partition, lost and stopped servers, and reboots
  setup-script         rolls to a failing setup script
  site                 a smaller cluster with a site outside AWS
  shop                 a shop
  database             that shop's database on a kept volume
  tutorial             the tutorial's cluster
  rebuild              a cluster that is destroyed and rebuilt`;

const OPERATOR = join(import.meta.dirname, "operator.ts");
const HUB_PID = join(FOLDER, "pid");
/** The hub writes it when it is ready. */
const HUB_ENVIRONMENT = join(FOLDER, "environment.json");
const IS_CGROUP_V2 = existsSync("/sys/fs/cgroup/cgroup.controllers");

/** None of the caller's credentials, proxies or addresses gets into the hub. */
const ENVIRONMENT = {
  PATH: process.env.PATH,
  HOME: FOLDER,
  CI: process.env.CI,
  TERM: process.env.TERM,
  NO_COLOR: process.stdout.isTTY ? undefined : "1",
  MACHINES_FOLDER: process.env.MACHINES_FOLDER,
  MACHINES_STORY: process.env.MACHINES_STORY,
  TEST_GATE: process.env.TEST_GATE,
  OUTAGE_MINUTES: process.env.OUTAGE_MINUTES,
  AWS_EC2_METADATA_DISABLED: "true",
  CHECKPOINT_DISABLE: "1",
};

const interruption = new AbortController();
const processes = new Processes(MACHINE_LOGS, interruption.signal);

async function main(args: string[]): Promise<unknown> {
  const [command, ...rest] = args;
  if (command === "--help") return console.log(USAGE);
  mkdirSync(MACHINE_LOGS, { recursive: true });
  if (command === "disk") return buildDisk(processes);
  checkThisMachine();
  switch (command) {
    case "deploy":
      return synthesize();
    case "run":
      return inHub("node", OPERATOR, ...rest);
    case "on":
      return inHub(HOST_SCRIPT, join(FOLDER, rest[0] ?? ""), "run", ...rest.slice(1));
    case "up":
      return withCluster(() => once(interruption.signal, "abort"));
  }
  return isUp() ? test(args) : withCluster(() => test(args));
}

/** Runs the story. After a failure it shows the cluster's state and failed placements, which are about to be removed. */
async function test(args: string[]): Promise<void> {
  const vitest = ["node_modules/vitest/vitest.mjs", "run", "-c", "test/machines/vitest.config.ts"];
  await inHub("node", ...vitest, ...args);
  if (process.exitCode === 0) return;
  const show = `cd "$0"; tail -n 20 hub.log; drover status; nomad node status -allocs
    nomad operator api '/v1/evaluations?namespace=*&reverse=true' | jq -c 'map(select(.FailedTGAllocs))[:5][] | {JobID, FailedTGAllocs}'
    for file in *.journal; do grep -aHE 'drover:|Task event' $file | tail -n 15; done`;
  await inHub("node", OPERATOR, "timeout", "60", "bash", "-c", show, MACHINE_LOGS);
  process.exitCode = 1;
}

function checkThisMachine(): void {
  const lacks = (...command: string[]) => spawnSync("env", command).status !== 0;
  if (lacks("unshare", "--net", "--pid", "--fork", "--mount-proc", "true")) {
    throw new CommandFailed("test hosts need root on Linux, and in a container --privileged");
  }
  const missing = ["ip", "jq", "mkfs.ext4", "openssl", "perl", "pgrep", "python3"].filter((name) =>
    lacks("which", name),
  );
  if (missing.length > 0) throw new CommandFailed(`please install ${missing.join(", ")}`);
  if (IS_CGROUP_V2 && existsSync("/sys/fs/cgroup/cgroup.type")) {
    throw new CommandFailed("on cgroup v2, test hosts in a container need --cgroupns=host");
  }
}

/** Boots a cluster, and removes all of it afterwards but its logs. */
async function withCluster(use: () => Promise<unknown>): Promise<void> {
  if (isUp()) throw new CommandFailed("a cluster is up already");
  if (IS_CGROUP_V2) console.log("This is cgroup v2. So far the suite has only been run on v1.");
  for (const folder of [FOLDER, MACHINE_LOGS]) {
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true, mode: 0o700 });
  }
  writeFileSync(join(FOLDER, "cgroups"), `${cgroups().join("\n")}\n`);
  try {
    await Promise.all([installPrograms(processes), buildDisk(processes)]);
    await pack();
    await synthesize();
    const { ended } = startHub();
    while (!existsSync(HUB_ENVIRONMENT)) {
      await Promise.race([ended, pause(250, undefined, { signal: interruption.signal })]);
    }
    console.log(`The machines are booting. Logs are in ${MACHINE_LOGS}`);
    await Promise.race([ended, use()]);
  } finally {
    await processes.stopAll();
    spawnSync("find", [...cgroups(), "-depth", "-type", "d", "-delete"]);
    rmSync(FOLDER, { recursive: true, force: true });
  }
}

/** The hosts' cgroups. On v1 they lie below the caller's, whose limits so apply. v2 allows none below a process. */
function cgroups(): string[] {
  const name = `drover-${hash("sha256", FOLDER).slice(0, 8)}`;
  if (IS_CGROUP_V2) return [join("/sys/fs/cgroup", name)];
  return [...readFileSync("/proc/self/cgroup", "utf8").matchAll(/:(?:name=)?(.*?):(.*)/g)]
    .map(([, controller, path = ""]) => join("/sys/fs/cgroup", controller || "unified", path, name))
    .filter((group) => existsSync(dirname(group)));
}

/**
 * The agents' files are made for the versions with which the cluster starts. The checksums are
 * placeholders, since the hosts get those of the packed archives.
 */
function synthesize(): Promise<void> {
  const sha256 = { amd64: "0".repeat(64), arm64: "0".repeat(64) };
  const releases = Object.entries(versionsUnderTest("old")).map(
    ([name, version]) => `    ${name}: ${JSON.stringify({ version, sha256 })}`,
  );
  const software = ["cluster:", "  software:", ...releases].join("\n");
  writeFileSync(CONFIG_FILE, readFileSync(STORY_FILE, "utf8").replace(/^cluster:$/m, software));
  const env = { ...ENVIRONMENT, ...synthesisVariables() };
  return processes.run({
    name: "synth",
    command: "node",
    args: ["bin/app.ts"],
    env,
    cwd: REPOSITORY,
  });
}

function pack(): Promise<void> {
  const names = [
    "consul",
    "nomad",
    "vault",
    "traefik",
    "prometheus",
    "promtool",
    "alertmanager",
  ] as const;
  const paths = Object.fromEntries(names.map((name) => [name, program(name)]));
  const { OLD_NOMAD_BIN, NOMAD_BIN, OLD_VAULT_BIN, VAULT_BIN } = process.env;
  // A program of the caller's may be too far ahead for an upgrade from the default.
  const old = {
    old_consul: paths.consul,
    old_nomad: OLD_NOMAD_BIN || NOMAD_BIN || program("old-nomad"),
    old_vault: OLD_VAULT_BIN || VAULT_BIN || program("old-vault"),
  };
  const env = {
    ...ENVIRONMENT,
    ...paths,
    ...old,
    node: process.execPath,
    CNI_PATH: cniPlugins(),
    DISK,
    SHOP_ROOT,
    REPOSITORY,
  };
  const command = join(import.meta.dirname, "hosts/pack.sh");
  return processes.run({ name: "pack", command, args: [], env, cwd: FOLDER });
}

/** The hub has a network of its own, without a way out. When its first process ends, the kernel ends all hosts. */
function startHub() {
  const script = `
    read -r pid _ </proc/self/stat; echo $pid >pid
    mount -t proc none /proc
    echo nameserver ${HUB} >resolv.conf; mount --bind resolv.conf /etc/resolv.conf
    echo hosts: files dns >nsswitch.conf; mount --bind nsswitch.conf /etc/nsswitch.conf
    echo 127.0.0.1 localhost >hosts; mount --bind hosts /etc/hosts
    ip link set lo up
    ip link add bridge0 address 02:77:00:00:00:01 up type bridge
    ip address add ${HUB}/24 dev bridge0
    "$0" ./hub share node "$1" & wait $!`;
  const hub = ["bash", "-ec", script, HOST_SCRIPT, join(import.meta.dirname, "hub.ts")];
  const args = ["--net", "--mount", "--pid", "--kill-child", ...hub];
  return processes.start({ name: "hub", command: "unshare", args, env: ENVIRONMENT, cwd: FOLDER });
}

function hubPid(): string {
  return readFileSync(HUB_PID, "utf8").trim();
}

function isUp(): boolean {
  return existsSync(HUB_ENVIRONMENT) && existsSync(`/proc/${hubPid()}/cwd/environment.json`);
}

async function inHub(...command: string[]): Promise<void> {
  if (!isUp()) throw new CommandFailed("no cluster is up: run npm run test:machines -- up");
  const programs = (["nomad", "consul", "vault"] as const).map((name) => dirname(program(name)));
  const PATH = [join(REPOSITORY, "bin"), ...programs, ENVIRONMENT.PATH].join(":");
  const env = { ...ENVIRONMENT, ...JSON.parse(readFileSync(HUB_ENVIRONMENT, "utf8")), PATH };
  const enter = ["--net", "--mount", "--pid", "--target", hubPid(), "env", "-C", REPOSITORY];
  const { signal } = interruption;
  // nsenter passes no signal on.
  const child = spawn("nsenter", [...enter, "setpriv", "--pdeathsig", "TERM", ...command], {
    env,
    signal,
    stdio: "inherit",
  });
  process.exitCode = (await once(child, "exit"))[0] ?? 1;
}

for (const signal of ["SIGINT", "SIGTERM", "SIGHUP"])
  process.on(signal, () => interruption.abort());
try {
  await main(process.argv.slice(2));
} catch (error) {
  await processes.stopAll();
  process.exitCode = interruption.signal.aborted ? 130 : 1;
  if (!interruption.signal.aborted) {
    console.error("test:machines:", error instanceof CommandFailed ? error.message : error);
  }
}
