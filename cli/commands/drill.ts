import { Argument, Command } from "commander";
import { UserError } from "../../views/errors.ts";
import { withLease } from "../deploy/lease.ts";
import { type Configured, type DeploymentOptions, findConfigured } from "../deployment.ts";
import {
  conclude,
  type Finding,
  printFinding,
  type Result,
  runCheck,
  type Subject,
} from "../doctor/finding.ts";
import { alarm } from "../drill/alarm.ts";
import { powerLoss, scaleIn, watch } from "../drill/clients.ts";
import { database, keptPoolOf } from "../drill/database.ts";
import { Drill, type DrillOptions } from "../drill/drill.ts";
import { localRefusals } from "../drill/local.ts";
import { checkReportFile, writeReport } from "../drill/report.ts";
import { server } from "../drill/server.ts";
import { printError } from "../output.ts";
import { checkMayStartRunbooks } from "../runbooks.ts";
import {
  choosePool,
  durationUpTo,
  interruptibly,
  isLocalStack,
  SIMULATED_NOTICE,
  withTestOptions,
} from "../verify/command.ts";

// biome-ignore format: a table
const DRILLS = {
  "scale-in": [scaleIn, "Auto Scaling terminates a client: it is drained first, and no request fails"],
  "power-loss": [powerLoss, "a client ends without a shutdown: its replicas return, and it is replaced"],
  server: [server, "Nomad's leader ends without a shutdown: no request fails, and nothing is lost"],
  database: [database, "a kept node is replaced, and then loses its power: no confirmed row is lost"],
  alarm: [alarm, "an urgent alarm and a notification reach you, and you type their codes"],
  watch: [watch, "you cause a fault, such as a Spot interruption: the cluster recovers"],
} as const satisfies Record<string, readonly [(run: Drill) => Promise<Result>, summary: string]>;

type Name = keyof typeof DRILLS;
type Given = Omit<DrillOptions, "config"> & DeploymentOptions & { readonly report?: string };

/** `drover drill`: causes a fault, and judges how the cluster heals. @param version Drover's release, for the report. */
export function drillCommand(version: string): Command {
  const list = Object.entries(DRILLS).map(([name, [, text]]) => `  ${name.padEnd(12)}${text}`);
  return withTestOptions(new Command("drill"))
    .description("cause a fault in the cluster, and check that it heals")
    .addArgument(
      new Argument("[drills...]", "they run in order, until one does not pass").choices(
        Object.keys(DRILLS),
      ),
    )
    .option(
      "--within <duration>",
      "how long a recovery, or a wait for you, may take",
      durationUpTo("1h"),
      "30m",
    )
    .option("--kept-pool <name>", "for the drill database: a pool whose kept volume is empty")
    .option(
      "--report <file>",
      "write a report for a colleague or a bug report, also without a drill",
    )
    .option("--yes", "do not ask before a fault")
    .option("--json", "print JSON: a list of {about, state, text, fix}")
    .addHelpText(
      "after",
      `
Drills:
${list.join("\n")}

It connects as drover verify does, and also to Consul if the configuration has it. "drover docs evaluate" says more.
Without AWS, scale-in, power-loss and watch run against "drover local", with simulated requests.

Exit codes:
  0    all drills have passed
  1    something is wrong
  2    nothing is wrong, but a drill was refused, or could not be checked
  130  interrupted`,
    )
    .action((names: Name[], given: Given) => drill(names, given, version));
}

async function drill(names: readonly Name[], given: Given, version: string): Promise<void> {
  const { report, json } = given;
  if (names.length === 0 && !report)
    throw new UserError(`name a drill (${Object.keys(DRILLS).join(", ")}), or pass --report`);
  if (report !== undefined) checkReportFile(report);
  const deployment = await findConfigured(given, names.length > 0 ? "change" : "read");
  const findings: Finding[] = [];
  const record = (found: readonly Finding[]): void => {
    findings.push(...found);
    if (!json) found.forEach(printFinding);
  };
  if (names.length > 0) {
    await interruptibly("drill", async (interruption) => {
      await runDrills(names, deployment, given, interruption, record);
      conclude(findings, json);
    });
  } else if (json) conclude(findings, json);
  if (report) await writeReport(report, deployment, version, findings);
}

/** Runs the drills until one does not pass. A wrong option or a missing right for the last one is refused before the first begins. */
async function runDrills(
  names: readonly Name[],
  deployment: Configured,
  given: Given,
  interruption: AbortSignal,
  record: (found: readonly Finding[]) => void,
): Promise<void> {
  const { config, file, named } = deployment;
  const isSimulated = isLocalStack(config, process.env);
  const refusals = isSimulated ? localRefusals(names, process.env) : [];
  if (refusals.length > 0) return record(refusals);
  const options = { ...given, ...named, config: file, isSimulated };
  const planned = names.map((name) => ({
    name,
    pool: name === "database" ? keptPoolOf(config, options).nodePool : choosePool(config, options),
  }));
  const passes = async (subject: Subject): Promise<boolean> => {
    const found = await runCheck(subject);
    record(found);
    return found.every(({ state }) => state === "ok");
  };
  const checkRight = (): Promise<Result[]> =>
    checkMayStartRunbooks(deployment.bus(), "drill").then(() => []);
  if (names.includes("database") && !(await passes(["database", checkRight]))) return;

  async function runAll(signal: AbortSignal, hasLease: boolean): Promise<Result[]> {
    for (const { name, pool } of planned) {
      const run = new Drill(name, deployment, { ...options, hasLease }, pool, signal);
      const hasPassed = await passes([name, async () => [await DRILLS[name][0](run)]]);
      const isClean = await passes(["clean-up", () => run.cleanUp()]);
      if (!hasPassed || !isClean) break;
    }
    return [];
  }

  if (isSimulated) {
    printError(SIMULATED_NOTICE);
    // The local stack has no S3 for the lease.
    await runAll(interruption, false);
    return;
  }
  const alone = (): Promise<Result[]> =>
    withLease(config, "drill", ({ signal, isHeld }) =>
      runAll(AbortSignal.any([interruption, signal]), isHeld()),
    );
  record(await runCheck(["lease", alone]));
}
