#!/usr/bin/env node
import { runDrover } from "../cli/program.ts";

await runDrover(process.argv.slice(2));
