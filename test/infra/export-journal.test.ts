import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";

const SCRIPT = join(import.meta.dirname, "../../infra/machines/export-journal.sh");

/** What the files of a log hold after the journal has given what a command prints. */
function exported(log, command) {
  const folder = mkdtempSync(join(tmpdir(), "drover-journal-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "journalctl"), `#!/bin/sh\n${command}\n`, { mode: 0o755 });
  execFileSync("bash", [SCRIPT, log], {
    env: { PATH: `${folder}:/usr/bin:/bin`, LOGS_DIRECTORY: folder },
  });
  const files = readdirSync(folder).filter((name) => name.startsWith(`${log}-`));
  return files
    .sort()
    .map((name) => readFileSync(join(folder, name), "utf8"))
    .join("");
}

it("keeps Vault's audit log apart from what the agents log", () => {
  expect(exported("audit", "echo unsealed; echo {}")).toBe("{}\n");
  expect(exported("agents", "echo '12:00 vault[7]: unsealed'; echo '12:00 vault[7]: {}'")).toBe(
    "12:00 vault[7]: unsealed\n",
  );
});

it("does not fill the disk, and loses no line between files", () => {
  const lines = exported("agents", "seq 200001").trim().split("\n");
  expect([lines[0], lines.at(-1), lines.length]).toEqual(["120001", "200001", 80_001]);
});
