import { execFileSync, spawnSync } from "node:child_process";
import { hash } from "node:crypto";
import {
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterAll, describe, expect, it, onTestFinished } from "vitest";
import { DEPLOYMENT_TAG } from "../../core/contracts/names.ts";
import { PROBE_IMAGE, PROBE_META } from "../../core/contracts/probe.ts";
import { IntroductionReport } from "../../core/contracts/stored/introduction.ts";
import { failedVolumeService } from "../../core/contracts/stored/kept-volumes.ts";
import { KEPT_VOLUME_FAILURE, KEPT_VOLUME_TAGS } from "../../core/contracts/stored/local-data.ts";
import { REPOSITORY } from "../helpers/samples.ts";
import { cachedJq } from "./user-data/jq.ts";

const MACHINES = join(REPOSITORY, "infra/machines");
const LIST = readFileSync(join(MACHINES, "software.sha256"), "utf8");

/** The software bucket, which has each archive with other content, and their checksums. */
const BUCKET = mkdtempSync(join(tmpdir(), "drover-bucket-"));
afterAll(() => rmSync(BUCKET, { recursive: true }));
const sums = LIST.trim()
  .split("\n")
  .map((line) => {
    const [, archive = ""] = line.split("  ");
    const [program = ""] = archive.split(/[_-]/);
    // Consul 1.8.7 wants 20 files more than `http_max_conns_per_client`.
    const check = `[ "$1" != validate ] || [ $(ulimit -n) -ge 2020 ] || exit 1`;
    const script = `#!/bin/sh\necho ${program}\n${check}\n! grep -rh bad_key "$DESTDIR/etc/${program}.d"\n`;
    writeFileSync(join(BUCKET, program), script, { mode: 0o755 });
    execFileSync("tar", ["-czf", archive, program], { cwd: BUCKET });
    return `${hash("sha256", readFileSync(join(BUCKET, archive)))}  ${archive}`;
  });

/** Runs a script with systemd's default limit on open files. */
const AS_A_UNIT = ["--norc", "-c", 'ulimit -S -n 1024 && exec bash "$0" "$@"'];

/** A machine's folder, whose AWS CLI and system tools are played. */
function newMachine(files: readonly string[]) {
  const folder = mkdtempSync(join(tmpdir(), "drover-install-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const path = (...names: string[]) => join(folder, ...names);
  const write = (name: string, text: string) => {
    mkdirSync(dirname(path(name)), { recursive: true });
    writeFileSync(path(name), text, { mode: 0o755 });
  };
  const play = (name: string, script = "") =>
    write(`bin/${name}`, `#!/bin/bash\necho "${name} $*" >>${path("calls")}\n${script}`);
  for (const name of ["dnf", "systemctl", "useradd", "chown", "modprobe", "mount", "mkfs.xfs"])
    play(name);
  for (const name of ["docker", "runuser"]) play(name);
  for (const name of ["id", "rpm", "mountpoint"]) play(name, "exit 1");
  play("blkid", `grep --quiet "^mkfs.xfs .*$1" ${path("calls")}`);
  // python3 -m zipfile --extract FILE: all archives are tar files here, so that the test needs no Python.
  play("python3", 'tar --extract --gzip --file "$4"');
  // Nobody but root may give files away.
  play(
    "install",
    `args=(); while (($#)); do if [[ $1 =~ ^--(owner|group)$ ]]; then shift 2; else args+=("$1"); shift; fi; done
    exec /usr/bin/install "\${args[@]}"`,
  );
  // aws s3 cp --only-show-errors s3://BUCKET/FILE FILE
  play("aws", `exec cp ${BUCKET}/"\${4##*/}" "$5"`);
  write("bin/jq", `#!/bin/bash\n${cachedJq()}`);
  for (const file of files) write(`machine/${file}`, "{}");
  write("machine/software.sha256", `${sums.join("\n")}\n`);
  write("root/etc/resolv.conf", "nameserver 10.0.0.2\nsearch ec2.internal\n");
  write("machine/volumes", "");
  write("machine/docker-auth.json", "{}");
  cpSync(MACHINES, path("machine"), { recursive: true, force: false });
  return {
    write,
    play,
    install: (args = ["/drover/blue/nodes"], environment = {}) =>
      spawnSync("bash", [...AS_A_UNIT, path("machine/install.sh"), "software", ...args], {
        encoding: "utf8",
        env: {
          PATH: `${path("bin")}:/usr/local/bin:/usr/bin:/bin`,
          DESTDIR: path("root"),
          AWS_REGION: "eu-central-1",
          ...environment,
        },
      }),
    path,
    /** Runs a script that the installation has left. */
    run: (script: string, ...args: string[]) =>
      spawnSync(path("root/usr/local/sbin", script), args, {
        encoding: "utf8",
        env: {
          ...{ PATH: `${path("bin")}:/usr/local/bin:/usr/bin:/bin`, ROOT: path("root") },
          ...{ ATTACH_SECONDS: "0", POLL_SECONDS: "0.1", RETRY_SECONDS: "0.1" },
        },
      }),
    /** Has the list name another checksum for a program. */
    repin(program: string) {
      const lines = sums.map((line) =>
        line.includes(`  ${program}`) ? `${"0".repeat(64)}${line.slice(64)}` : line,
      );
      write("machine/software.sha256", `${lines.join("\n")}\n`);
    },
    has: (name: string) => existsSync(path("root", name)),
    list: (name: string) => readdirSync(path("root", name)),
    read: (name: string) => readFileSync(path("root", name), "utf8"),
    calls: () => readFileSync(path("calls"), "utf8"),
  };
}

it("a server gets its three agents, and what renews their certificate", () => {
  const machine = newMachine(["consul.json", "nomad.json", "vault.json"]);
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  for (const agent of ["consul", "nomad", "vault"]) {
    expect(machine.read(`usr/local/bin/${agent}`)).toContain(`echo ${agent}`);
    expect(machine.read(`etc/${agent}.d/10-cluster.json`)).toBe("{}");
    expect(machine.read(`etc/systemd/system/${agent}.service`)).toContain(
      `/usr/local/bin/${agent} `,
    );
  }
  expect(machine.has("usr/local/sbin/drover-certificate")).toBe(true);
  expect(machine.has("etc/systemd/system/drover-certificate.timer")).toBe(true);
  expect(machine.calls()).not.toContain("docker");
  expect(machine.install()).toMatchObject({ status: 0 });
});

it("a client gets Docker and network plugins, and joins as Drover introduces it; no agent starts before", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(machine.has("usr/local/bin/vault")).toBe(false);
  expect(machine.has("opt/cni/bin/cni")).toBe(true);
  expect(machine.calls()).toMatch(/^dnf install .* dmidecode/m);
  expect(machine.read("etc/systemd/system/drover-join.service.d/cluster.conf")).toContain(
    "PARAMETER_PATH=/drover/blue/nodes\n",
  );
  const started = machine.calls().match(/(?<=systemctl enable --now ).*/g);
  expect(started).toEqual([
    "drover-dns",
    "drover-watch-servers",
    "drover-report-disk",
    "drover-remove-images",
    "docker",
    "drover-containers",
    "drover-join",
  ]);
  expect(machine.read("etc/unbound/drover.conf")).toContain("name: .\n  forward-addr: 10.0.0.2\n");
});

it.each([
  ["the first boot from another instance's image", "echo i-0b0b0b0b", true],
  ["a reboot", "echo i-0a0a0a0a", false],
  ["a boot at which the metadata service does not answer", "exit 7", false],
])("a client drops its agents' identities only on a copied disk: %s", (_, metadata, drops) => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.install();
  expect(machine.calls()).toContain("systemctl enable drover-identities\n");
  const identities = ["opt/nomad/data/client/client-id", "opt/consul/node-id"];
  const boot = () => {
    for (const file of identities) machine.write(`root/${file}`, "id");
    machine.run("drover-prepare-client", "drop_copied_identities");
    return identities.map(machine.has);
  };
  machine.write("root/var/lib/drover/machine", "i-0a0a0a0a eu-central-1 /nodes consul nomad\n");
  machine.write("root/opt/nomad/volumes/data/file", "kept");
  machine.play("curl", metadata);
  expect(boot()).toEqual([!drops, !drops]);
  expect(machine.calls().includes("systemctl stop --no-block consul nomad")).toBe(drops);
  expect(machine.has("opt/nomad/volumes/data/file")).toBe(true);
  expect(boot()).toEqual([true, true]);
});

it.each([
  ["a server", () => newMachine(["consul.json", "nomad.json", "vault.json"])],
  ["a machine outside AWS", () => atSite()],
])("%s never drops its agents' identities", (_, create) => {
  const machine = create();
  expect(machine.install().status).toBe(0);
  expect(machine.has("etc/systemd/system/drover-identities.service")).toBe(false);
});

it("a program with another checksum is not installed, and nothing starts", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.repin("nomad");
  const { status, stderr } = machine.install();
  expect(status).not.toBe(0);
  expect(stderr).toMatch(/nomad_.*FAILED|did NOT match/);
  expect(stderr).toContain("drover: the installation failed in install_program: sha256sum");
  expect(machine.has("usr/local/bin/nomad")).toBe(false);
  expect(machine.calls()).not.toContain("systemctl");
});

it("an image has all programs and starts nothing; its instances download only what has been pinned anew", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  const downloads = () => machine.calls().match(/(?<=s3:\/\/software\/)[a-z]+/g);
  expect(machine.install([])).toMatchObject({ status: 0, stderr: "" });
  expect(machine.list("etc")).toEqual(["resolv.conf"]);
  expect(machine.calls()).not.toContain("systemctl");
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(downloads()).toEqual(["consul", "nomad", "vault", "cni"]);
  machine.repin("nomad");
  machine.install();
  expect(downloads()?.slice(4)).toEqual(["nomad"]);
});

it("a volume is formatted once, and mounted at every boot", () => {
  const machine = newMachine(["consul.json", "nomad.json", "scaled-group"]);
  machine.write("machine/volumes", "/dev/sdf /srv/volumes/scratch\n");
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(machine.calls().match(/^mkfs.*/gm)).toEqual(["mkfs.xfs -q /dev/sdf"]);
  expect(machine.read("etc/fstab")).toMatch(/^\/dev\/sdf \/srv\/volumes\/scratch xfs .*\n$/);
});

describe("a kept volume", () => {
  const FORMATTED = { Tags: [{ Key: KEPT_VOLUME_TAGS.formatted, Value: "true" }] };
  const XFS = "echo xfs";
  const DEVICE = "/dev/disk/by-id/nvme-Amazon_Elastic_Block_Store_vol1";

  /** @param blkid what that program does. By default it recognizes nothing. */
  function install({ described = {}, blkid = "exit 2", mount = "", device = DEVICE, aws = "" }) {
    const machine = newMachine(["consul.json", "nomad.json"]);
    const volume = JSON.stringify({ VolumeId: "vol-1", SnapshotId: "", ...described });
    machine.write("machine/volumes", "/dev/sdf /srv/db kept\n");
    machine.write(`root/${device}`, "");
    const ec2 = `${aws}\nif [ $3 = --volume-ids ]; then echo '${volume}'; fi`;
    machine.play("aws", `[ $1 = ec2 ] || exec cp ${BUCKET}/"\${4##*/}" "$5"\n${ec2}`);
    for (const [name, script] of Object.entries({
      curl: "echo i-own",
      xfs_growfs: "",
      blkid,
      mount,
    }))
      machine.play(name, script);
    machine.play("chmod", 'exec /bin/chmod "$@"');
    machine.write("machine/nomad.json", '{"client": {"max_kill_timeout": "300s"}}');
    expect(machine.install(["/drover/blue/nodes", "vol-1"])).toMatchObject({ status: 0 });
    expect(machine.calls()).not.toContain("aws ec2");
    const result = machine.run("drover-mount-kept-volumes");
    const steps = /^(aws ec2 (attach|create|detach)\S+|mkfs\S+|mount(?= )|chmod 1777|xfs_\w+)/gm;
    return { ...result, machine, steps: machine.calls().match(steps) ?? [] };
  }

  it("is attached and formatted at its first use, and Nomad depends on its mount", () => {
    const Tags = [DEPLOYMENT_TAG, KEPT_VOLUME_TAGS.key, "Name"].map((Key) => ({ Key, Value: "x" }));
    const { status, steps, machine } = install({ described: { Tags } });
    expect(JSON.parse(/--filters (\S+)/.exec(machine.calls())[1])).toEqual([
      { Name: "tag-key", Values: [KEPT_VOLUME_TAGS.formatted] },
      ...Tags.slice(0, 2).map(({ Key }) => ({ Name: `tag:${Key}`, Values: ["x"] })),
    ]);
    expect([status, ...steps]).toEqual([
      ...[0, "aws ec2 attach-volume", "mkfs.xfs", "mount", "xfs_growfs"],
      ...["chmod 1777", "aws ec2 create-tags"],
    ]);
    expect(machine.calls()).toContain(`--tags Key=${KEPT_VOLUME_TAGS.formatted},`);
    expect(machine.read("etc/fstab")).toBe(
      `${DEVICE} /srv/db xfs noatime,nodev,nosuid,nofail 0 0\n`,
    );
    expect(machine.read("etc/systemd/system/nomad.service.d/vol-1.conf")).toContain(
      "RequiresMountsFor=/srv/db\nAssertPathIsMountPoint=/srv/db",
    );
  });

  it("is grown once for each size, and reported for as long as it can't be written", () => {
    const { machine } = install({ blkid: XFS });
    machine.write("root/var/lib/drover/machine", "");
    machine.write("root/etc/consul.d/90-drover.json", '{"acl": {"tokens": {"agent": "secret"}}}');
    machine.write("bin/jq", '#!/bin/sh\nPATH=/usr/local/bin:/usr/bin exec jq "$@"');
    const watch = (programs = {}) => {
      const before = machine.calls().length;
      const all = { mountpoint: "", sync: "", blockdev: "echo 1", curl: "cat", ...programs };
      for (const [name, script] of Object.entries(all)) machine.play(name, script);
      expect(machine.run("drover-watch-kept-volumes")).toMatchObject({ status: 0, stderr: "" });
      return (
        machine
          .calls()
          .slice(before)
          .match(/xfs_growfs|\w*register/g) ?? []
      );
    };
    expect([watch(), watch(), watch({ blockdev: "echo 2" })]).toEqual([
      ["xfs_growfs"],
      [],
      ["xfs_growfs"],
    ]);
    for (const broken of [{ sync: "exit 1" }, { mountpoint: "exit 1" }])
      expect([watch(broken), watch(), watch()]).toEqual([["register"], ["deregister"], []]);
    expect(machine.calls()).toContain(`"ID":"${failedVolumeService("/srv/db")}"`);
    expect(machine.calls()).not.toContain("secret");
    // A standby.
    machine.write("root/etc/fstab", "");
    expect(watch({ mountpoint: "exit 1" })).toEqual([]);
  });

  it.each([
    ["its volumes", "", { mounted: ["vol-1 (from snap-1)"] }],
    [
      "its error",
      "echo 'a {{bad}} block' >&2; exit 32",
      {
        mountError:
          "kept volume vol-1 for /srv/db can't be mounted. It was not repaired: a bad block ",
      },
    ],
  ])("reports %s to Drover, once", (_, mount, report) => {
    const { machine } = install({ described: { SnapshotId: "snap-1" }, blkid: XFS, mount });
    machine.write("root/var/lib/drover/machine", "i-own eu-central-1 /nodes consul nomad\n");
    const volume = JSON.stringify({ SnapshotId: "snap-1", ...FORMATTED });
    machine.play("aws", `[ "$3" != --volume-ids ] || echo '${volume}'`);
    for (const _attempt of [1, 2]) machine.run("drover-mount-kept-volumes");
    const written = [...machine.calls().matchAll(/--name \/nodes\/i-own\/report --value (.*)/g)];
    expect(written.map(([, value]) => IntroductionReport.parse(JSON.parse(value)))).toEqual([
      { ...report, pulled: [] },
    ]);
  });

  it("gives its containers the client's kill timeout at a reboot", () => {
    const { machine } = install({});
    expect(machine.read("etc/systemd/system/drover-containers.service")).toMatch(
      /stop_containers 300\n.*TimeoutStopSec=360/s,
    );
    machine.play("systemctl", "exit 3");
    machine.play("docker", '[ $1 != ps ] || printf "db /alloc,/srv/db\\nweb /alloc\\npause\\n"');
    expect(machine.run("drover-prepare-client", "stop_containers", "300").status).toBe(0);
    expect(
      machine
        .calls()
        .match(/^docker stop.*/gm)
        .sort(),
    ).toEqual(["docker stop -t 10 web pause", "docker stop -t 300 db"]);
  });

  it.each([
    [
      "reports its pulls, with each name as one argument",
      "",
      '{"failed":{"image":"a b;$(c)","error":"no such"},"pulled":["db:1"]}',
    ],
    ["takes over although a pull hangs", "while [ -e $ROOT ]; do sleep 0.1; done", '{"pulled":[]}'],
  ])("has a standby that %s", (_, hang, report) => {
    const { machine } = install({});
    machine.write("root/var/lib/drover/machine", "i-own eu-central-1 /nodes consul nomad\n");
    machine.write("root/work/introduction", '{"standby": {"images": ["db:1", "a b;$(c)"]}}');
    machine.write("bin/jq", '#!/bin/sh\nPATH=/usr/local/bin:/usr/bin exec jq "$@"');
    machine.play(
      "docker",
      `[ $3 = pull ] || exit 1\n${hang}\n[ "$6" = db:1 ] || ! echo "no {{such}}"`,
    );
    machine.play(
      "aws",
      `[ $2 = put-parameter ] || { grep -qF '${report}' $ROOT/../calls && echo {}; }`,
    );
    expect(machine.run("drover-stand-by", machine.path("root/work/introduction")).status).toBe(0);
    expect(machine.read("work/introduction")).toBe("{}\n");
  });

  it.each([
    ["was in use", { described: FORMATTED }, ["aws ec2 attach-volume", "mount", "xfs_growfs"]],
    [
      "this instance has already",
      { described: { ...FORMATTED, Attachments: [{ InstanceId: "i-own" }] } },
      ["mount", "xfs_growfs"],
    ],
    [
      "comes from a snapshot, on Xen",
      { described: { SnapshotId: "snap-1" }, device: "/dev/xvdf" },
      ["aws ec2 attach-volume", "mount", "xfs_growfs", "aws ec2 create-tags"],
    ],
  ])("that %s keeps its file system and its mode", (_, given, expected) => {
    const { status, steps } = install({ ...given, blkid: XFS });
    expect([status, ...steps]).toEqual([0, ...expected]);
  });

  it.each([
    ["was in use, and shows no file system", { described: FORMATTED }, "no readable file system"],
    ["comes from such a snapshot", { described: { SnapshotId: "snap-1" } }, "no readable"],
    ["has ambiguous signatures", { blkid: "exit 8" }, "no readable"],
    ["has a partition table", { blkid: "" }, "no readable"],
    ["EC2 does not describe", { aws: "echo Throttled >&2; exit 254" }, "described: Throttled"],
    [
      "another instance has",
      { described: { Attachments: [{ InstanceId: "i-old" }] } },
      "attached to i-old",
    ],
    [
      "is new beside a former one",
      { aws: "[ $3 != --filters ] || echo vol-0" },
      "former volume vol-0",
    ],
    [
      "comes from an old snapshot, beside a former one",
      { described: { SnapshotId: "snap-1" }, blkid: XFS, aws: "[ $3 != --filters ] || echo vol-0" },
      "former volume vol-0",
    ],
    ["may have a former one", { aws: "[ $3 != --filters ] || exit 254" }, "can't be compared"],
    ["does not appear", { device: "/dev/nvme1n1" }, "has not appeared"],
    ["does not mount", { blkid: XFS, mount: "echo needs cleaning >&2; exit 32" }, "needs cleaning"],
    [
      "can't be tagged",
      { blkid: XFS, aws: "[ $2 != create-tags ] || exit 254" },
      "can't be tagged",
    ],
  ])("that %s is not formatted, and Nomad does not start", (_, given, text) => {
    const { status, stderr, steps, machine } = install(given);
    const line = stderr.trim().split("\n").at(-1);
    expect([status, line.startsWith(KEPT_VOLUME_FAILURE)], stderr).toEqual([1, true]);
    expect(line).toContain(text);
    expect(steps).not.toContain("mkfs.xfs");
    expect(machine.calls()).not.toMatch(/enable.*nomad/);
  });
});

it("a dot in a volume's name matches no other volume", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.write("machine/volumes", "/dev/sdf /srv/volumes/a-b\n/dev/sdg /srv/volumes/a.b\n");
  expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(machine.read("etc/fstab").match(/^\S+/gm)).toEqual(["/dev/sdf", "/dev/sdg"]);
});

it.each(["consul", "nomad", "vault"])(
  "a machine does not join if %s refuses its configuration",
  (agent) => {
    const machine = newMachine(["consul.json", "nomad.json", "vault.json"]);
    machine.write(`machine/${agent}.json`, '{"bad_key": 1}');
    // As Vault 2.0.1 answers. The storage always fails.
    const children = [
      {
        name: "Parse Configuration",
        status: agent === "vault" ? "fail" : "ok",
        message: "bad_key",
      },
      { name: "Check Storage", status: "fail" },
    ];
    machine.play("runuser", `echo '${JSON.stringify({ children })}'; exit 1`);
    const { status, stderr } = machine.install();
    expect(status).toBe(1);
    expect(stderr).toMatch(new RegExp(`^drover: ${agent} refuses its configuration: .*bad_key`));
    expect(machine.calls()).not.toContain("drover-join");
  },
);

it.each(["Results: all well", "[]", '{"children": null}'])(
  "a server joins although Vault's diagnosis is %s",
  (said) => {
    const machine = newMachine(["consul.json", "nomad.json", "vault.json"]);
    machine.play("runuser", `echo '${said}'; exit 1`);
    expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  },
);

it.each([
  [2, 512],
  [8, 1_075],
  [64, 3_860],
])("a client with %i GB reserves %i MB", (gigabytes, memory) => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.play("getconf", `[ $1 = PAGE_SIZE ] && echo 4096 || echo ${gigabytes * 262_144}`);
  machine.install();
  expect(JSON.parse(machine.read("etc/nomad.d/20-reserved.json")).client.reserved).toEqual({
    memory,
  });
});

it("a client says that it has the probe only if the probe's image works", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  expect(machine.install()).toMatchObject({ status: 0 });
  expect(machine.calls()).toContain(`docker run --rm --network none ${PROBE_IMAGE} `);
  const { meta } = JSON.parse(machine.read("etc/nomad.d/30-probe.json")).client;
  expect(meta).toEqual({ [PROBE_META.key]: PROBE_META.value });

  machine.play("docker", '[ "$1 $2" != "run --rm" ]');
  expect(machine.install()).toMatchObject({
    status: 0,
    stderr: expect.stringContaining("no probe"),
  });
  expect(machine.has("etc/nomad.d/30-probe.json")).toBe(false);
});

it("Docker keeps the settings of the image, and is restarted only for new ones", () => {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.write("root/etc/docker/daemon.json", '{"mtu": 1400}');
  machine.install();
  machine.install();
  expect(JSON.parse(machine.read("etc/docker/daemon.json"))).toEqual({
    mtu: 1400,
    "live-restore": true,
    dns: ["169.254.0.53"],
  });
  expect(machine.calls().match(/restart docker/g)).toHaveLength(1);
});

/** A machine at a site, whose owner has set Docker up. */
function atSite(liveRestore = true) {
  const machine = newMachine(["consul.json", "nomad.json"]);
  machine.write("root/etc/docker/daemon.json", '{"dns": ["192.0.2.53"], "mtu": 1400}');
  machine.play("docker", `[ $1 != info ] || echo ${liveRestore}`);
  const install = () =>
    machine.install(undefined, { NODE_ID: "mi-1", SERVERS: "servers.internal" });
  return {
    ...machine,
    install,
    settings: () => JSON.parse(machine.read("etc/docker/daemon.json")),
  };
}

it("udev leaves the MAC addresses of veth and bridge devices alone, on a client in AWS", () => {
  const [client, outside] = [newMachine(["consul.json", "nomad.json"]), atSite()];
  for (const machine of [client, outside]) expect(machine.install()).toMatchObject({ status: 0 });
  const link = "etc/systemd/network/90-drover.link";
  expect(client.read(link)).toMatch(/Driver=veth bridge\s+\[Link]\nMACAddressPolicy=none/);
  expect(outside.has(link)).toBe(false);
});

it("a machine outside AWS keeps its packages, its owner's resolvers and Docker's other settings", () => {
  const machine = atSite();
  machine.play("unbound");
  for (const _run of [1, 2]) expect(machine.install()).toMatchObject({ status: 0, stderr: "" });
  expect(machine.settings()).toEqual({ dns: ["169.254.0.53"], "live-restore": true, mtu: 1_400 });
  expect(machine.read("etc/unbound/drover.conf")).toContain(
    "name: .\n  forward-addr: 192.0.2.53\n",
  );
  expect(machine.calls().match(/^dnf|re\w+ docker$/gm)).toEqual([
    "reload docker",
    "restart docker",
  ]);
  expect(machine.read("etc/systemd/system/drover-watch-servers.service")).toContain(
    "drover-watch-servers servers.internal;",
  );
});

it("Docker is not restarted at a site unless its containers would survive that", () => {
  const machine = atSite(false);
  expect(machine.install()).toMatchObject({
    status: 1,
    stderr: expect.stringContaining("is as it was"),
  });
  expect(machine.settings()).toEqual({ dns: ["192.0.2.53"], mtu: 1_400 });
  expect(machine.calls()).not.toContain("restart docker");
});

it("logs are shipped before a program is installed, and a machine that can't ship them joins all the same", () => {
  const machine = newMachine(["consul.json", "nomad.json", "vault.json", "cloudwatch-agent.json"]);
  const { status, stderr } = machine.install();
  expect(status).toBe(0);
  expect(stderr).toContain("the logs stay on this machine");
  expect(machine.calls()).toMatch(/journal@agents.*journal@audit.*s3 cp.*--now drover-join/s);
});

describe("the setup script", () => {
  function install(script: string, seconds = 60) {
    const machine = newMachine(["consul.json", "nomad.json", "vault.json"]);
    machine.write("machine/setup", `#!/bin/bash\necho tulip\n${script}`);
    machine.write("machine/setup-seconds", String(seconds));
    const { status, stdout, stderr } = machine.install();
    expect(stdout + stderr).not.toContain("tulip");
    expect(machine.read("var/log/drover-setup.log")).toContain("tulip");
    expect(statSync(machine.path("root/var/log/drover-setup.log")).mode & 0o777).toBe(0o600);
    return { status, stderr, calls: machine.calls() };
  }

  it("runs before the machine joins", () => {
    const { status, calls } = install("systemctl enable --now guard");
    expect(status).toBe(0);
    expect(calls).toMatch(/enable --now guard.*enable --now drover-join/s);
  });

  it.each([
    ["exit 124", 60, "exit status 124"],
    [
      "printf 'drover: %s\\n' a b c '$(d)' >&2; echo tulip drover: e; exit 7",
      60,
      "exit status 7: b; c; $(d)",
    ],
    ["printf 'drover: a\\0b\\r'; exit 1", 60, "exit status 1: a b "],
    ["echo drover: waiting; sleep 60", 1, "a timeout after 1 s: waiting"],
  ])("keeps the machine from joining after `%s`", (script, seconds, told) => {
    const { status, stderr, calls } = install(script, seconds);
    expect([status, stderr]).toEqual([1, `drover: the setup script failed with ${told}\n`]);
    expect(calls).not.toContain("drover-join");
  });
});
