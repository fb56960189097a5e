// Repeats what has failed, prints the durations, and adds up the results: summary.mjs FOLDER SECONDS SUITE...
import { existsSync, readFileSync } from "node:fs";
import { join, relative } from "node:path";

const [folder = "", totalSeconds = "0", ...names] = process.argv.slice(2);
const results = [...new Set(names)].map(resultOf);
const total = { passed: 0, failed: 0, processorSeconds: 0 };
printMachineSteps();
printSlowestQuickFiles();
console.log(`\nThe logs are in ${folder}.`);
for (const name of names) process.stdout.write(read(`${name}.note`) ?? "");
console.log(`${"suite".padEnd(12)}${"duration".padStart(9)}${"processor".padStart(11)}`);
for (const { name, seconds, processorSeconds, passed, failed } of results) {
  const verdict = failed > 0 ? "FAILED" : "ok";
  console.log(
    `${columns(name, seconds, processorSeconds)}  ${verdict} (${passed} of ${passed + failed})`,
  );
  total.passed += passed;
  total.failed += failed;
  total.processorSeconds += processorSeconds;
}
console.log(columns("total", Number(totalSeconds), total.processorSeconds));
console.log(`\n${total.passed} passed, ${total.failed} failed`);
process.exitCode = total.failed > 0 ? 1 : 0;

/**
 * A suite without tests counts as one. A suite or test that has not run is a failure, as is an error outside the tests.
 * @param {string} name
 */
function resultOf(name) {
  const [status, seconds, microseconds = Number.NaN] =
    read(`${name}.status`)?.trim().split(" ").map(Number) ?? [];
  const processorSeconds = microseconds / 1e6;
  const failed = status === 0 ? 0 : 1;
  const report = JSON.parse(read(`${name}.json`) ?? "null");
  if (!report) return { name, seconds, processorSeconds, passed: 1 - failed, failed };
  for (const { name: file, message, assertionResults } of report.testResults) {
    if (message) repeat(file, "outside its tests", message);
    for (const test of assertionResults) {
      if (test.status === "failed") repeat(file, test.fullName, test.failureMessages.join("\n"));
      else if (test.status !== "passed" && status === 0)
        repeat(file, test.fullName, "It was skipped.");
    }
  }
  const { numPassedTests: passed, numFailedTests, numPendingTests: skipped } = report;
  const notPassed = numFailedTests + skipped;
  return { name, seconds, processorSeconds, passed, failed: Math.max(notPassed, failed) };
}

/** @param {string} file */
function read(file) {
  const path = join(folder, file);
  return existsSync(path) ? readFileSync(path, "utf8") : undefined;
}

function printMachineSteps() {
  const steps = JSON.parse(read("machines.json") ?? "null")?.testResults[0]?.assertionResults ?? [];
  if (steps.length > 0) console.log("\nThe steps on the machines:");
  for (const { duration, ancestorTitles, title } of steps) {
    const time = duration === undefined ? "not run" : `${Math.round(duration / 1_000)} s`;
    console.log(`${time.padStart(7)}  ${[...ancestorTitles, title].join(" > ")}`);
  }
}

/** Candidates for `*.slow.test.ts`. No duration fails a run, since hosts differ too much. */
function printSlowestQuickFiles() {
  const files = (JSON.parse(read("unit.json") ?? "null")?.testResults ?? [])
    .map(({ name, startTime, endTime }) => ({ name, seconds: (endTime - startTime) / 1_000 }))
    .toSorted((a, b) => b.seconds - a.seconds);
  if (files.length > 0) console.log("\nThe slowest files of npm test:");
  for (const { name, seconds } of files.slice(0, 10))
    console.log(`${seconds.toFixed(0).padStart(5)} s  ${relative(".", name)}`);
}

/**
 * @param {string} name
 * @param {number | undefined} seconds
 * @param {number} processorSeconds NaN if the suite had no cgroup.
 */
function columns(name, seconds, processorSeconds) {
  const duration = seconds === undefined ? "not run" : minutes(seconds);
  const processor = Number.isNaN(processorSeconds) ? "unknown" : minutes(processorSeconds);
  return `${name.padEnd(12)}${duration.padStart(9)}${processor.padStart(11)}`;
}

/** @param {number} seconds */
function minutes(seconds) {
  return `${(seconds / 60).toFixed(1)} min`;
}

/**
 * The failure of an early suite is far from the end of the output.
 * @param {string} file
 * @param {string} test
 * @param {string} message
 */
function repeat(file, test, message) {
  const lines = message.split("\n").filter((line) => !line.includes("/node_modules/"));
  console.log(`\nFailed: ${relative(".", file)} > ${test}`);
  for (const line of lines.slice(0, 12)) console.log(`  ${line.slice(0, 300)}`);
}
