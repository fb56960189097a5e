// Prints the suites whose latest attempt is no pass: pending.mjs RUNS SUITE...
import { attemptsOf } from "./attempts.mjs";

const [runs = "", ...suites] = process.argv.slice(2);
console.log(suites.filter((suite) => attemptsOf(runs, suite).at(-1)?.verdict !== "ok").join(" "));
