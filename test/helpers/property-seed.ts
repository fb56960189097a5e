// A setup file. Property tests try the same cases in every run, and other cases with `DROVER_SCENARIO_SEED`.
import * as fc from "fast-check";

fc.configureGlobal({ seed: Number(process.env.DROVER_SCENARIO_SEED ?? 1) });
