import { posix } from "node:path";
import * as z from "zod";
import { encodeMount } from "../../contracts/stored/local-data.ts";

/** A driver's configuration has no schema in Nomad's API, so a value can have any shape. An unreadable entry becomes null. */
function lenientList<Item extends z.ZodType>(item: Item): z.ZodType<(z.output<Item> | null)[]> {
  return z
    .preprocess((value) => [value ?? []].flat(), z.array(item.nullable().catch(null)))
    .default([]);
}

const DriverOptions = z.object({ type: z.string().default("") });
const VolumeOptions = z.object({
  driver_config: lenientList(z.object({ options: lenientList(DriverOptions) })),
});

const Mount = z.object({
  type: z.string().default("volume"),
  source: z.string().default(""),
  readonly: z.unknown().optional(),
  volume_options: lenientList(VolumeOptions),
});

/** The part of a Docker or Podman task's `config` that mounts something. */
export const MountConfig = z.object({
  volumes: lenientList(z.string()),
  volume_driver: z.string().catch(""),
  mount: lenientList(Mount),
  mounts: lenientList(Mount),
});

/** What a container writes outside of its allocation, such as "host path /srv/notes" or "Docker volume db". */
export function writableMounts(
  driver: string,
  config: z.infer<typeof MountConfig> | null | undefined,
): string[] {
  if (!config || (driver !== "docker" && driver !== "podman")) return [];
  // Without `volume_driver`, Docker's driver treats a bare name as a path in the task's directory.
  const hasNamedVolumes = driver === "podman" || config.volume_driver !== "";
  const volumes = config.volumes.map((volume) => {
    if (volume === null) return null;
    const [source = "", , options = ""] = volume.split(":");
    const isNamed = hasNamedVolumes && !source.includes("/") && !TASK_DIRECTORIES.includes(source);
    return {
      type: isNamed ? "volume" : "bind",
      source,
      readonly: options.split(",").includes("ro"),
      volume_options: [],
    };
  });
  return [...volumes, ...config.mount, ...config.mounts].flatMap((mount) => {
    if (!mount) return "a mount that Drover can't read";
    const { type, source, readonly } = mount;
    if (readonly === true || readonly === "true" || !source || isOffDisk(mount)) return [];
    if (type === "volume") return encodeMount(`${driver}-volume`, source);
    return type === "bind" && isDataPath(source) ? encodeMount("host-path", source) : [];
  });
}

/** Whether a Docker volume's options put it on a file server or in memory. The volume plugin's name is no evidence of that. */
function isOffDisk({ volume_options }: z.infer<typeof Mount>): boolean {
  return volume_options
    .flatMap((each) => each?.driver_config ?? [])
    .flatMap((each) => each?.options ?? [])
    .some((each) => /^(nfs4?|cifs|smb3|ceph|glusterfs|lustre|tmpfs)$/.test(each?.type ?? ""));
}

const TASK_DIRECTORIES = ["local", "secrets", "alloc", "tmp", "."];

/** Host paths that hold no data of a job. */
const NO_DATA = [
  // Sockets, and single certificates.
  /\.(sock|socket|pem|crt)$/,
  // The kernel's file systems, and files that come with the machine image.
  /^\/(dev|proc|sys|run|var\/run|(usr\/)?lib\/modules|usr\/share\/(zoneinfo|ca-certificates))(\/|$)/,
  /^\/etc\/(ssl\/certs|pki\/ca-trust|pki\/tls\/certs)(\/|$)/,
  /^\/etc\/(localtime|timezone|resolv\.conf|hosts|hostname|machine-id|os-release|passwd|group)$/,
  // These directories as a whole belong to the system. A subdirectory, such as /tmp/postgres, belongs to a job.
  /^\/(tmp|var\/tmp|var\/log(\/journal)?)\/?$/,
];
const IN_THE_ALLOCATION = /^\$\{NOMAD_(ALLOC|TASK|SECRETS)_DIR\}/;

/**
 * Whether a bind mount's source may hold data that outlives the allocation. A relative path is inside the allocation's
 * directory, unless it starts with `../..`.
 */
function isDataPath(path: string): boolean {
  const isSystem = NO_DATA.some((each) => each.test(posix.normalize(path)));
  return /^(\/|\$\{|\.\.\/\.\.)/.test(path) && !isSystem && !IN_THE_ALLOCATION.test(path);
}
