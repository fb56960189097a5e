import { finish, next } from "../../core/engine/engine.ts";
import { DRAINED_BY_OTHERS, isDrainedByOthers } from "../../core/nodes/others.ts";
import { verify } from "./restart.ts";
import type { HealStep } from "./state.ts";

/** Leaves a node to whoever has drained it. A restart that a runbook has requested is carried out before this step. */
export const yieldToOthers: HealStep = {
  name: "check who has drained the node",
  async run(pass) {
    if (!(await isDrainedByOthers(pass, pass.node))) return next;
    if (pass.verdict.weight === "well")
      return finish("recovered", "nothing is wrong with the node");
    const restart = await verify.run(pass);
    return restart.kind === "next" ? finish("cancelled", DRAINED_BY_OTHERS) : restart;
  },
};
