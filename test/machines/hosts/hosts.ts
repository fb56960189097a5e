import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import {
  appendFileSync,
  existsSync,
  mkdirSync,
  readFileSync,
  symlinkSync,
  writeFileSync,
} from "node:fs";
import { dirname, join } from "node:path";
import type { Ec2Instance } from "../../../local/aws/ec2/instances.ts";
import type { AwsModel } from "../../../local/aws/model.ts";
import { addedFiles } from "../differences.ts";
import { FOLDER, HOST_SCRIPT, HUB, MACHINE_LOGS, SITE_ROUTER } from "../settings.ts";
import { DISK } from "./disk.ts";

/** How systemd-nspawn ends after `reboot`. */
const REBOOT = 133;

/** Runs a shell script on a host, as root. The output has both streams. */
export function runOn(id: string, script: string): Promise<{ exitStatus: number; output: string }> {
  return control(id, "run", "bash", "-c", script);
}

/** Ends all processes of a host at once. */
export async function cutPower(id: string): Promise<void> {
  await control(id, "cut");
}

/** Frees the disk space of a host that is off and terminated. */
export async function eraseDisk(id: string): Promise<void> {
  const { exitStatus, output } = await control(id, "erase");
  if (exitStatus !== 0) console.error(`could not erase the disk of ${id}: ${output}`);
}

function control(id: string, ...args: string[]) {
  return new Promise<{ exitStatus: number; output: string }>((resolve) => {
    execFile(HOST_SCRIPT, [join(FOLDER, id), ...args], (error, stdout, stderr) =>
      resolve({ exitStatus: error ? Number(error.code) || 1 : 0, output: stdout + stderr }),
    );
  });
}

/** Boots a host for an instance, and again whenever it reboots. Once it is off, its status check fails. */
export async function runHost(aws: AwsModel, instance: Ec2Instance, userData: string) {
  const { id, privateIpAddress } = instance;
  const { exitStatus, output } = await control(id, "format");
  if (exitStatus !== 0) throw new Error(`test hosts need loop devices for their disks: ${output}`);
  writeImage(instance, userData);
  let status = REBOOT;
  while (status === REBOOT && aws.ec2.get(id).state === "running") {
    const args = [join(FOLDER, id), "boot", DISK, privateIpAddress, MACHINE_LOGS];
    const host = spawn(HOST_SCRIPT, args, { stdio: ["ignore", "pipe", "inherit"] });
    host.stdout.setEncoding("utf8").on("data", (text: string) => {
      aws.ec2.consoles.append(id, text);
      appendFileSync(join(MACHINE_LOGS, `${id}.console`), text);
    });
    aws.managedNodes.startAgent(id);
    [status] = await once(host, "exit");
    aws.managedNodes.stopAgent(id);
  }
  aws.ec2.impair(id, "system");
}

/**
 * Boots a plain machine of the site: Debian with Docker switched on, no metadata service, and no AWS credentials but those
 * that the agent of Systems Manager writes.
 */
export async function runSiteHost(id: string, address: string, onPower: (isOn: boolean) => void) {
  if (!existsSync(join(FOLDER, id))) {
    await control(id, "format");
    writeImage(
      { id, privateIpAddress: address },
      "#!/bin/sh\nsystemctl enable --now docker",
      SITE_ROUTER,
    );
    const manager = join(FOLDER, id, "disk/etc/systemd/system.conf.d/test.conf");
    writeFileSync(manager, readFileSync(manager, "utf8").replace(/.*AWS_ACCESS_KEY_ID.*/, ""));
  }
  const args = [join(FOLDER, id), "boot", DISK, address, MACHINE_LOGS];
  const host = spawn(HOST_SCRIPT, args, { stdio: ["ignore", "pipe", "inherit"] });
  host.stdout.on("data", (text) => appendFileSync(join(MACHINE_LOGS, `${id}.console`), text));
  onPower(true);
  await once(host, "exit");
  onPower(false);
}

/** Adds to the disk what an instance gets from Amazon Linux, DHCP and cloud-init. */
function writeImage(
  { id, privateIpAddress }: Pick<Ec2Instance, "id" | "privateIpAddress">,
  userData: string,
  router = HUB,
): void {
  const place = (path: string) => {
    const file = join(FOLDER, id, "disk", path);
    mkdirSync(dirname(file), { recursive: true });
    return file;
  };
  const units = {
    "user-data": `[Unit]\nConditionPathExists=/root/user-data
      [Service]\nType=oneshot\nExecStart=/root/user-data\nExecStart=rm /root/user-data`,
    "keep-journal": `[Unit]\nDefaultDependencies=no\nAfter=systemd-journal-flush.service
      [Service]\nExecStart=journalctl --boot --follow --no-tail --no-hostname
      StandardOutput=append:/var/log/test/${id}.journal`,
  };
  const files: Record<string, string> = {
    "/root/user-data": userData,
    "/etc/machine-id": crypto.randomUUID().replaceAll("-", ""),
    "/etc/hosts": "127.0.0.1 localhost",
    "/etc/ssl/certs/ca-certificates.crt": readFileSync(join(FOLDER, "public-ca.pem"), "utf8"),
    // Agents choose their address by the default route. The hub has no route out.
    "/etc/systemd/network/10-eth0.network": `[Match]\nName=eth0
      [Network]\nAddress=${privateIpAddress}/24\nGateway=${router}\nDNS=${router}\nLinkLocalAddressing=no`,
    "/usr/lib/systemd/resolved.conf.d/resolved-disable-stub-listener.conf":
      "[Resolve]\nDNSStubListener=no",
    ...addedFiles(),
  };
  for (const [name, text] of Object.entries(units)) {
    const unit = `/usr/lib/systemd/system/${name}.service`;
    files[unit] = text;
    symlinkSync(unit, place(`/etc/systemd/system/multi-user.target.wants/${name}.service`));
  }
  for (const [path, text] of Object.entries(files)) {
    writeFileSync(place(path), `${text}\n`, { mode: text.startsWith("#!") ? 0o755 : 0o644 });
  }
  symlinkSync("/run/systemd/resolve/resolv.conf", place("/etc/resolv.conf"));
}
