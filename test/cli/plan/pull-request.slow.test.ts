// The plan of a pull request has to show a change of the files that the configuration names.
import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { expect, it, onTestFinished } from "vitest";
import { outsideGate } from "../../helpers/gate.ts";

const pathOf = (file: string) => fileURLToPath(new URL(`../../../${file}`, import.meta.url));
const DRILL = readFileSync(pathOf("examples/drill.yaml"), "utf8");
/** The commands that the manual gives for a pull request. */
const [, RECIPE] = /## In a pull request.*?```sh\n(.*?)```/s.exec(
  readFileSync(pathOf("docs/tasks/change.md"), "utf8"),
);

/** Commits the files to main, and their edits to a branch. @returns the plan that the manual's commands print there. */
function planOfBranch(main: object, edits: object) {
  const root = mkdtempSync(join(tmpdir(), "drover-branch-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  const cwd = mkdtempSync(join(root, "repository-"));
  const drover = `drover() { "${process.execPath}" "${pathOf("bin/drover.js")}" "$@"; }`;
  const shell = (text: string) =>
    execFileSync("bash", ["-ec", `${drover}\n${text}`], {
      cwd,
      env: { ...process.env, TMPDIR: root },
      encoding: "utf8",
      stdio: "pipe",
    });
  const commit = (files: object) => {
    for (const [name, text] of Object.entries(files)) writeFileSync(join(cwd, name), text);
    shell(
      "git add --all && git -c user.name=owner -c user.email=owner@example.com commit --quiet --message change",
    );
  };
  shell("git init --quiet --initial-branch main");
  commit(main);
  shell("git checkout --quiet -b branch");
  commit(edits);
  return JSON.parse(shell(RECIPE));
}

it("an edit of the script's file is a warning", () => {
  const file = DRILL.replace("  servers:\n", "$&    setup: { scriptFile: setup.sh }\n");
  const main = { "drover.yaml": file, "setup.sh": "#!/bin/bash\ndnf install --assumeyes audit\n" };
  const { verdict, changes } = planOfBranch(main, { "setup.sh": "#!/bin/bash\nexit 1\n" });
  expect(verdict).toBe("warning");
  expect(JSON.stringify(changes)).toMatch(/servers\.setup/);
}, 600_000);

outsideGate(() => {
  it("an edit of a CA's file is a warning", () => {
    const attach = readFileSync(pathOf("examples/attach.yaml"), "utf8");
    const file = attach.replace("nomad:\n", "$&  tls: { caFile: ca.pem }\n");
    const pem = (body) => `-----BEGIN CERTIFICATE-----\n${body}\n-----END CERTIFICATE-----\n`;
    const main = { "drover.yaml": file, "ca.pem": pem("MIIB") };
    const { changes, warnings } = planOfBranch(main, { "ca.pem": pem("MIIC") });
    expect(changes).toMatchObject([{ path: "nomad.tls.ca", verdict: "warning" }]);
    expect(warnings.join()).not.toContain("ca.pem");
  }, 600_000);
});
