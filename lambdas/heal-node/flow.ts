import { eventsOf } from "../../core/contracts/events/events.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { isInService, isTerminating } from "../../core/contracts/lifecycle.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { finish, next } from "../../core/engine/engine.ts";
import { removeProbe } from "../../core/nodes/clean-up.ts";
import { explainForeignAccount, explainForeignGroup, PAUSED } from "../../core/nodes/node.ts";
import type { Flow, StepResult } from "../../core/nodes/pass.ts";
import { cordon, liftingCordon } from "./cordon.ts";
import { diagnose } from "./diagnose.ts";
import { explainDisk } from "./disk.ts";
import { failBack, failOver } from "./fail-over.ts";
import { limitMountRepairs } from "./kept-volume.ts";
import { checkLocalData, namingMovedData } from "./local-data.ts";
import { evacuate, moveOnce } from "./move.ts";
import { yieldToOthers } from "./others.ts";
import { probe } from "./probe.ts";
import { confirmReplacement } from "./probe-breaker.ts";
import {
  conclude,
  confirm,
  recordRecovery,
  releaseUnlessHandedOver,
  replace,
  waitForRecovery,
} from "./replace.ts";
import { followRestart, restartAgents, restartOnRequest, verify } from "./restart.ts";
import { yieldToStandby } from "./standby.ts";
import type { HealStep } from "./state.ts";
import { HealPass } from "./state.ts";

/** Checks that the node's instance is in service in one of Drover's groups. */
const checkInstance: HealStep = {
  name: "check the instance",
  async run(pass) {
    const foreign = explainForeignAccount(pass);
    if (foreign) return finish("not-ours", foreign);
    const { nodeId } = pass.record;
    if (!InstanceId.safeParse(nodeId).success) {
      return finish(
        "not-ours",
        "the node is not in an Auto Scaling group, so Drover can't replace it",
      );
    }
    if (pass.isPaused()) return PAUSED;
    const result = await readLifecycle(pass);
    return result.kind === "next" && pass.isPaused() ? PAUSED : result;
  },
};

/** If every pass runs out of time, no pass reaches the steps that enforce the deadline. */
const abortIfStuck: HealStep = {
  name: "check the progress",
  async run(pass) {
    if (!pass.pastDeadline || !pass.isStuck) return next;
    pass.ports.metrics.count(METRICS.heldOff);
    return finish(
      "held-off",
      "the servers respond too slowly for healing to finish before its deadline",
    );
  },
};

/** Diagnoses and probes a node. If the node is unhealthy, restarts its agents or has it drained and replaced. */
export const healNode: Flow<HealPass> = {
  name: "heal-node",
  startedBy: eventsOf("heal-node"),
  passClass: HealPass,
  steps: () =>
    [
      checkInstance,
      abortIfStuck,
      diagnose,
      yieldToStandby,
      failBack,
      followRestart,
      restartOnRequest,
      yieldToOthers,
      probe,
      moveOnce,
      conclude,
      cordon,
      explainDisk,
      failOver,
      confirm,
      limitMountRepairs,
      evacuate,
      restartAgents,
      verify,
      waitForRecovery,
      checkLocalData,
      confirmReplacement,
      replace,
    ].map((step) => liftingCordon(namingMovedData(step))),
  whileWaiting: [],
  atEnd: [recordRecovery, releaseUnlessHandedOver, removeProbe],
};

async function readLifecycle(pass: HealPass): Promise<StepResult> {
  const member = await pass.ports.autoScaling.instance(pass.instanceId);
  if (!member) return finish("not-in-service", "no Auto Scaling group has the instance");
  const foreign = explainForeignGroup(pass, member.group);
  if (foreign) return finish("not-ours", foreign);
  if (pass.record.group !== member.group) pass.record = { ...pass.record, group: member.group };
  if (isInService(member)) return next;
  pass.instanceEnds = isTerminating(member);
  const why = `Auto Scaling says ${member.lifecycleState}: only instances in service are healed`;
  return finish("not-in-service", why);
}
