import { execFileSync } from "node:child_process";
import { mkdirSync, mkdtempSync, readdirSync, rmSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

/** An image is a file in `images` with its digest, and a container is a file in `containers` with its image's name. */
const DOCKER = `cd "$DESTDIR"; case "$1 $2" in
  "image ls") grep -r . images | sed 's|images/||; s|:| |' ;;
  "image inspect") shift 4; printf '%s\\n' "$@" ;;
  "image rm") rm "images/$4" ;;
  ps*) ls containers ;;
  *) exit 1 ;;
esac`;

/** A client on which each image takes a tenth of the disk. */
function client(images: string[]) {
  const root = mkdtempSync(join(tmpdir(), "drover-images-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const folder of ["images", "containers"]) mkdirSync(join(root, folder));
  const program = (name, script) =>
    writeFileSync(join(root, name), `#!/bin/bash\n${script}\n`, { mode: 0o755 });
  program("docker", DOCKER);
  program("systemctl", "true");
  for (const name of images)
    writeFileSync(join(root, "images", name), name === "built" ? "<none>\n" : "digest\n");
  const lastUsed = join(root, "run/drover/images");
  return {
    program,
    /** Runs the script beside containers of these images and other data. @returns the images that are left. */
    run(otherPercent: number, running: string[] = [], columns = "$used% 1%") {
      rmSync(join(root, "containers"), { recursive: true });
      mkdirSync(join(root, "containers"));
      for (const name of running) writeFileSync(join(root, "containers", name), "");
      const used = `used=$((${otherPercent} + 10 * $(ls ${root}/images | wc -l)))`;
      program("df", `${used}; echo Use% IUse%; echo " ${columns}"`);
      const env = { DESTDIR: root, PATH: `${root}:${process.env.PATH}` };
      const script = join(REPOSITORY, "infra/machines/remove-images.sh");
      execFileSync("bash", ["--norc", script], { env });
      return readdirSync(join(root, "images"));
    },
    /** Moves the last use of all images, or of these, into the past. */
    age(minutes: number, names = readdirSync(lastUsed)) {
      const at = Date.now() / 1_000 - 60 * minutes;
      for (const name of names) utimesSync(join(lastUsed, name), at, at);
    },
  };
}

it.each([
  ["bytes", "$used% 1%"],
  ["inodes", "1% $used%"],
])("removes the least recently used images until less than 80%% of the %s are used", (_, df) => {
  const { run, age } = client(["a", "b", "c"]);
  run(0);
  age(10);
  age(30, ["b"]);
  age(20, ["c"]);
  expect(run(49, [], df)).toEqual(["a", "b", "c"]);
  expect(run(50, [], df)).toEqual(["a", "c"]);
  expect(run(60, [], df)).toEqual(["a"]);
});

it("keeps an image that was just pulled, has a container, had one a moment ago, or can't be pulled again", () => {
  const { run, age } = client(["built", "restarting", "running", "unused"]);
  expect(run(99)).toHaveLength(4);
  age(10);
  run(0, ["restarting"]);
  expect(run(99, ["running"])).toEqual(["built", "restarting", "running"]);
});

it("does not ask a Docker that was stopped, which would start it", () => {
  const { run, program } = client(["a"]);
  program("systemctl", "exit 3");
  program("docker", 'rm "$DESTDIR/images/a"');
  expect(run(99)).toEqual(["a"]);
});
