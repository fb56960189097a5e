import { execFileSync } from "node:child_process";
import { randomBytes } from "node:crypto";
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

const FILES = "aaaaaaaa-0000-0000-0000-000000000000";
const LAYER = "bbbbbbbb-0000-0000-0000-000000000000";

/** One allocation has 3 MB of files, and another a container's layer. @returns what the console shows. */
function report(used, docker) {
  const root = mkdtempSync(join(tmpdir(), "drover-disk-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const allocation = join(root, "opt/nomad/data/alloc", FILES);
  for (const folder of [allocation, join(root, "dev")]) mkdirSync(folder, { recursive: true });
  writeFileSync(join(allocation, "log"), randomBytes(3 * 2 ** 20));
  writeFileSync(join(root, "dev/console"), "");
  const df = `[ $1 = --output=used ] && echo 50000 || echo ${used}`;
  for (const [name, script] of Object.entries({ df, docker }))
    writeFileSync(join(root, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  const env = { DESTDIR: root, PATH: `${root}:${process.env.PATH}` };
  execFileSync("bash", ["--norc", join(REPOSITORY, "infra/machines/report-disk.sh")], { env });
  return readFileSync(join(root, "dev/console"), "utf8");
}

const layerOf = (megabytes) => `[ $1 = ps ] && echo c0ffee || echo ${LAYER} ${megabytes * 2 ** 20}`;

it.each([
  ["files", "97% 5%", layerOf(1), "aaaaaaaa, with 3 of 50000 MB"],
  ["a container's layer", "97% 5%", layerOf(40_000), "bbbbbbbb, with 40000 of 50000 MB"],
  ["files, when the inodes are used up", "20% 99%", layerOf(1), "aaaaaaaa, with 3 of 50000 MB"],
  ["files, when Docker has died", "100% 5%", "exit 1", "aaaaaaaa, with 3 of 50000 MB"],
])("names the allocation that fills the disk with %s", (_, used, docker, largest) => {
  expect(report(used, docker)).toBe(`drover: the largest allocation is ${largest}\n`);
});

it("says nothing while the disk has space", () => {
  expect(report("89% 5%", layerOf(1))).toBe("");
});
