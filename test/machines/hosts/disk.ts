import { hash } from "node:crypto";
import { existsSync } from "node:fs";
import { copyFile, rm, writeFile } from "node:fs/promises";
import { basename, join } from "node:path";
import { debianSourceLines, installFromDebian } from "../../e2e/machinery/installs.ts";
import { type Processes, REPOSITORY } from "../../e2e/machinery/processes.ts";
import { STORY } from "../settings.ts";

const RELEASE = "bookworm";
/** Amazon Linux has Docker 25. This release has 26, whose daemon runs with the libraries of `RELEASE`. */
const DOCKER_RELEASE = "trixie";
const PACKAGES = [
  "systemd,systemd-sysv,systemd-container,systemd-resolved,dbus,iproute2,iptables,procps",
  "docker.io,amazon-ecr-credential-helper,containernetworking-plugins,busybox-static",
  "ca-certificates,curl,jq,openssl,python3,unbound,logrotate,xfsprogs",
].join();

/** As on Amazon Linux, Docker is off until somebody enables it, and the network is systemd's. */
const PREPARE = `
  systemctl disable docker docker.socket containerd unbound unbound-resolvconf
  rm -f /etc/systemd/system/timers.target.wants/* /etc/hostname /etc/docker/key.json
  systemctl enable systemd-networkd systemd-resolved`;

/** A root file system of Debian's packages. */
interface Root {
  readonly kept: string;
  readonly options: readonly string[];
  /** Changes the file system after its packages are installed. */
  readonly finish?: (processes: Processes) => Promise<void>;
}

const HOSTS: Root = {
  kept: keptAs("disk", PACKAGES + PREPARE + DOCKER_RELEASE),
  options: [
    ...["--variant=minbase", `--include=${PACKAGES}`],
    `--customize-hook=chroot "$1" sh -ec '${PREPARE}'`,
  ],
  finish: upgradeDocker,
};

const SHOP_PACKAGES = "postgresql-15,redis-server,python3-psycopg2,python3-redis";
const SHOP: Root = {
  kept: keptAs("shop", SHOP_PACKAGES),
  options: ["--variant=essential", `--include=${SHOP_PACKAGES}`],
};

function keptAs(name: string, contents: string): string {
  const digest = hash("sha256", RELEASE + contents).slice(0, 12);
  return join(REPOSITORY, ".drover/programs", `${name}-${digest}`);
}

/** The root file system that all test hosts start from. Each writes into an overlay of its own. */
export const DISK = join(HOSTS.kept, "disk");

/** What the image of the shop is made from. Only three stories have it. */
export const SHOP_ROOT = ["shop", "database", "tutorial"].includes(STORY)
  ? join(SHOP.kept, "disk")
  : undefined;

/** Builds the root file systems that the story needs, unless they exist. */
export async function buildDisk(processes: Processes): Promise<void> {
  await build(processes, HOSTS);
  if (SHOP_ROOT) await build(processes, SHOP);
}

async function build(processes: Processes, { kept, options, finish }: Root): Promise<void> {
  const marker = join(kept, "installed");
  if (existsSync(marker)) return;
  console.log(`building ${basename(kept)} for the test hosts`);
  await rm(kept, { recursive: true, force: true });
  await installFromDebian(processes, kept, "mmdebstrap", RELEASE);
  const [source = ""] = await debianSourceLines("/etc/apt", RELEASE);
  await processes.run({
    name: "mmdebstrap",
    // What it mounts is gone with it, however it ends.
    command: "unshare",
    args: [
      ...["--mount", join(kept, "root/usr/bin/mmdebstrap"), "--mode=root"],
      ...['--aptopt=Acquire::Retries "3"', '--aptopt=APT::Sandbox::User "root"'],
      ...["--dpkgopt=force-unsafe-io", ...options],
      ...[RELEASE, join(kept, "disk"), source],
    ],
    env: process.env,
  });
  await finish?.(processes);
  await writeFile(marker, "");
}

async function upgradeDocker(processes: Processes): Promise<void> {
  const folder = join(HOSTS.kept, "docker");
  await installFromDebian(processes, folder, "docker.io", DOCKER_RELEASE);
  await copyFile(join(folder, "root/usr/sbin/dockerd"), join(DISK, "usr/sbin/dockerd"));
  await rm(folder, { recursive: true });
}
