import { isDownOrDisconnected } from "../../core/cluster/identity.ts";
import { acceptsDataLoss } from "../../core/cluster/job-names.ts";
import { keepsDisks } from "../../core/contracts/config/disruption.ts";
import { instanceStoreWarning, warningText } from "../../core/data/advice.ts";
import { finish, next } from "../../core/engine/engine.ts";
import { mayBeHeard } from "../../core/health/signs.ts";
import { blockOnLocalData } from "../../core/nodes/availability.ts";
import { hasInstanceStore } from "../../core/nodes/instance-store.ts";
import { readLocalDataLossAfterDrain } from "../../core/nodes/local-data.ts";
import { reportBlock } from "./blocked.ts";
import { findings } from "./diagnose.ts";
import { releaseSlotWhileBlocked, waitForObstacle } from "./replace.ts";
import type { HealStep } from "./state.ts";

/** Keeps a failing node whose local data may be on instance store, for as long as somebody could still copy it from the host. */
export const keepForInstanceStore: HealStep = {
  name: "check for instance store",
  async run(pass) {
    const { node, signs = {} } = pass;
    const isAlive = (node && !isDownOrDisconnected(node)) || mayBeHeard(signs);
    if (!keepsDisks(pass.policies) || !isAlive) return next;
    const { items } = await readLocalDataLossAfterDrain(pass);
    if (items.length === 0 || !(await hasInstanceStore(pass))) return next;
    // A request waits until healing has ended.
    const { later = [] } = pass.record;
    if (pass.isReplacedOnRequest && items.every((each) => acceptsDataLoss(later, each)))
      return finish("to-be-replaced", `${findings(pass)}; a request has given its data up`);
    const why = warningText(instanceStoreWarning(pass.nodeId, items));
    const obstacle = { ...blockOnLocalData(pass, items), why };
    await reportBlock(pass, why);
    return (await releaseSlotWhileBlocked(pass)) ?? waitForObstacle(pass, obstacle);
  },
};
