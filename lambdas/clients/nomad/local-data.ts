import * as z from "zod";

/** A driver's configuration has no schema in Nomad's API, so a value can have any shape. An entry that can't be read is null. */
function lenientList<Item extends z.ZodType>(item: Item): z.ZodType<(z.output<Item> | null)[]> {
  return z
    .preprocess((value) => [value ?? []].flat(), z.array(item.nullable().catch(null)))
    .default([]);
}

const Mount = z.object({
  type: z.string().default("volume"),
  source: z.string().default(""),
  readonly: z.unknown().optional(),
});

/** The part of a Docker or Podman task's `config` that mounts something. */
export const MountConfig = z
  .object({
    volumes: lenientList(z.string()),
    volume_driver: z.string().catch(""),
    mount: lenientList(Mount),
    mounts: lenientList(Mount),
  })
  .nullish();

/** What a container writes outside of its allocation, such as "host path /srv/notes" or "Docker volume db". */
export function writableMounts(driver: string, config: z.infer<typeof MountConfig>): string[] {
  if (!config || (driver !== "docker" && driver !== "podman")) return [];
  // Without `volume_driver`, Docker's driver takes a bare name for a path in the task's directory.
  const hasNames = driver === "podman" || config.volume_driver !== "";
  const volumes = config.volumes.map((volume) => {
    if (volume === null) return null;
    const [source = "", , options = ""] = volume.split(":");
    const isNamed = hasNames && !source.includes("/") && !TASK_DIRECTORIES.includes(source);
    return {
      type: isNamed ? "volume" : "bind",
      source,
      readonly: options.split(",").includes("ro"),
    };
  });
  return [...volumes, ...config.mount, ...config.mounts].flatMap((mount) => {
    if (!mount) return "a mount that Drover can't read";
    const { type, source, readonly } = mount;
    if (readonly === true || readonly === "true" || !source) return [];
    if (type === "volume") return `${driver === "docker" ? "Docker" : "Podman"} volume ${source}`;
    return type === "bind" && mayHoldData(source) ? `host path ${source}` : [];
  });
}

const TASK_DIRECTORIES = ["local", "secrets", "alloc", "tmp", "."];

/** Sockets, devices, the kernel's file systems, and the time zone. */
const NO_DATA = /\.sock(et)?$|^\/(dev|proc|sys|run|var\/run)(\/|$)|^\/etc\/(localtime|timezone)$/;
const IN_THE_ALLOCATION = /^\$\{NOMAD_(ALLOC|TASK|SECRETS)_DIR\}/;

/** A relative path lies in the task's directory, unless it climbs out of the allocation's. */
function mayHoldData(path: string): boolean {
  return /^(\/|\$\{|\.\.\/\.\.)/.test(path) && !NO_DATA.test(path) && !IN_THE_ALLOCATION.test(path);
}
