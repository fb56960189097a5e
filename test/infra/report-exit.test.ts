import { spawnSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

const SCRIPT = readFileSync(join(REPOSITORY, "infra/machines/report-exit.sh"), "utf8");

it.each([
  ["a crash", "exit-code", "", true],
  ["an orderly stop", "exit-code", "812 nomad.service stop running", false],
  ["a restart", "exit-code", "812 nomad.service restart running", false],
  ["a stop that has timed out", "timeout", "812 nomad.service stop running", true],
])(
  "the console shows only an agent's abnormal exit: %s (result %s, systemd jobs: %s)",
  (_what, SERVICE_RESULT, jobs, isWritten) => {
    const programs = `systemctl() { echo "${jobs}"; }; journalctl() { [ $# = 1 ] || echo "last words"; }`;
    const { stdout, status } = spawnSync(
      "bash",
      ["-c", `${programs}\n${SCRIPT.replace(">/dev/console", "")}`, "report-exit", "nomad"],
      { env: { PATH: process.env.PATH, SERVICE_RESULT, EXIT_STATUS: "1" }, encoding: "utf8" },
    );
    expect([status, /^drover: nomad has ended.*last words/.test(stdout)]).toEqual([0, isWritten]);
  },
);
