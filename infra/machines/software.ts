import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { Config } from "../../core/contracts/config/index.ts";
import { Software } from "../../core/contracts/config/software.ts";
import type { Versions } from "../../core/contracts/versions.ts";

/** A release of a program for one architecture. */
export interface Archive {
  readonly file: string;
  readonly sha256: string;
}

/** The archives that software.sha256 pins, for programs that the configuration does not name. */
const DEFAULTS: readonly Archive[] = readFileSync(
  join(import.meta.dirname, "software.sha256"),
  "utf8",
)
  .trim()
  .split("\n")
  .map((line) => {
    const [sha256 = "", file = ""] = line.split(/\s+/);
    return { file, sha256 };
  });

/** A deployment, as far as its programs depend on it. */
export type Installing = Pick<Config, "name" | "cluster">;

const RELEASE = /^(nomad|consul|vault)_(.+)_linux_(amd64|arm64)\.zip$/;

/** The archives that the machines of a deployment install. */
export function archivesOf({ cluster }: Installing): readonly Archive[] {
  return DEFAULTS.map((archive) => {
    const [, product, , architecture] = RELEASE.exec(archive.file) ?? [];
    const release = cluster?.software?.[product as keyof Software];
    if (!release) return archive;
    const sha256 = release.sha256[architecture as keyof typeof release.sha256];
    return { file: `${product}_${release.version}_linux_${architecture}.zip`, sha256 };
  });
}

/** The same in the format of `sha256sum`. */
export function checksumsOf(config: Installing): string {
  return archivesOf(config)
    .map(({ file, sha256 }) => `${sha256}  ${file}\n`)
    .join("");
}

/** The versions of those archives. */
export function installedVersions(config: Installing): Versions {
  return versionsIn(archivesOf(config).map(({ file }) => file));
}

/** The versions in the names of archives. */
export function versionsIn(files: readonly string[]): Versions {
  const releases = files.map((file) => RELEASE.exec(file)?.slice(1, 3));
  return Object.fromEntries(releases.filter((each) => each !== undefined));
}

/** The configuration with all releases in `cluster.software`, for functions, which don't have software.sha256. */
export function withSoftware<Whole extends Installing>(config: Whole): Whole {
  if (!config.cluster) return config;
  const releases: Record<string, { version: string; sha256: object }> = {};
  for (const { file, sha256 } of archivesOf(config)) {
    const [, product, version = "", architecture = ""] = RELEASE.exec(file) ?? [];
    if (!product) continue;
    releases[product] = {
      version,
      sha256: { ...releases[product]?.sha256, [architecture]: sha256 },
    };
  }
  return { ...config, cluster: { ...config.cluster, software: Software.parse(releases) } };
}

/** The output of the stack Pools with `cluster.software` as JSON. The pools keep these releases until the servers are upgraded. */
export const RELEASES_OUTPUT = "SoftwareReleases";

/** The parameters through which the stacks and `drover software` work together. */
export function softwareParameters(deployment: string, archives = DEFAULTS) {
  const pinned = createHash("sha256").update(JSON.stringify(archives)).digest("hex").slice(0, 12);
  return {
    /** The name of the software bucket. */
    bucket: `/drover/${deployment}/software-bucket`,
    /** Holds the name of the bucket once that has the pinned archives. Its name is all that CloudFormation says when it is missing. */
    copied: `/drover/${deployment}/run-drover-software-first/${pinned}`,
  };
}
