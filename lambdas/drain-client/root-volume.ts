import { BY_CHOICE } from "../contracts/node-item.ts";
import { addSeconds } from "../contracts/time.ts";
import { again, finish, next } from "../engine/engine.ts";
import { nodesOf } from "../nodes/clean-up.ts";
import { isSilent } from "../nodes/node.ts";
import type { Pass, Step, StepResult } from "../nodes/pass.ts";

/** An event that was to end the instance is ignored once it is this late. */
const LATE_SECONDS = 60;

/**
 * An instance whose root volume was replaced comes back as another Nomad node. Its former node is purged, and
 * join-client checks the instance like a new one.
 */
export const renewRootVolume: Step = {
  name: "renew the root volume",
  async run(pass) {
    const isRenewed = pass.record.intents.some(({ reason }) => reason === "root-volume-hook");
    if (!isRenewed || pass.instanceEnds || pass.instanceGone) return next;
    const state = pass.lifecycleState ?? "";
    if (state.startsWith("ReplacingRootVolume")) {
      return again(5, "its root volume is being replaced");
    }
    if (state !== "InService" && state !== "RootVolumeReplaced") return next;
    // A voluntary replacement is taken up after the join, so only the others can still end the instance.
    const mayEnd = pass.record.intents.some(
      ({ reason, deadlineAt }) =>
        reason !== "root-volume-hook" &&
        !BY_CHOICE.has(reason) &&
        pass.now < addSeconds(deadlineAt, LATE_SECONDS),
    );
    if (mayEnd) return again(5, "the instance may still end: Drover waits to see before it joins");
    return (await purgeFormerNodes(pass)) ?? handToJoinClient(pass);
  },
};

async function purgeFormerNodes(pass: Pass): Promise<StepResult | undefined> {
  const { nomad } = pass.ports;
  const { nomadNodeId } = pass.record;
  for (const node of await nodesOf(pass)) {
    const { id, name, status } = node;
    // The new volume has no data of the former agent: a node that lives is the new one.
    if (status === "ready" || (!isSilent(node) && id !== nomadNodeId)) continue;
    if (!isSilent(node)) {
      return again(5, "Nomad has not noticed yet that the former agent is gone");
    }
    await pass.act(`purged former Nomad node ${name} (${id})`, () => nomad.purge(id));
  }
  return undefined;
}

async function handToJoinClient(pass: Pass): Promise<StepResult> {
  const { nodeId, group, drainId } = pass.record;
  const hint = {
    key: `new-root-volume/${drainId}`,
    reason: "new-root-volume",
    occurredAt: pass.now,
    why: "its root volume was replaced",
    ...(group && { group }),
  } as const;
  const done = await pass.act("handed the instance to join-client", async () => {
    await pass.ports.hints.send("join-client", [{ nodeId, hint }]);
    return "done";
  });
  const why = "it has a new root volume, and its former node is removed";
  return finish("root-volume-replaced", done === "held back" ? "nothing was changed" : why);
}
