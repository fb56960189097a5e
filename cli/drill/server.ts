import * as z from "zod";
import { withoutDomain } from "../../core/cluster/identity.ts";
import { counted } from "../../core/contracts/util/text.ts";
import { UserError } from "../../views/errors.ts";
import type { Result } from "../doctor/finding.ts";
import { openThroughServer } from "../verify/connection.ts";
import { withTestTraffic } from "../verify/traffic.ts";
import type { Drill } from "./drill.ts";
import { storeMarkers } from "./markers.ts";
import { begin, requireHealthy, startService } from "./prepare.ts";
import { awaitRecovery, type Member, type State } from "./state.ts";
import { describeVictim } from "./victim.ts";

const MIN_VOTERS = 3;

/** The drill `server`. */
export async function server(run: Drill): Promise<Result> {
  if (!run.config.cluster)
    throw new UserError("Drover replaces only the servers of a cluster that it has created");
  const victim = dispensableLeader(await begin(run));
  const { instanceId } = victim;
  await connectAround(run, instanceId);
  await run.confirm(`cuts the power of Nomad's leader, ${describeVictim(victim)}`);
  await startService(run);
  return withTestTraffic(run, { notOn: [] }, async () => {
    const checkMarkers = await storeMarkers(run);
    const before = await requireHealthy(run);
    if (dispensableLeader(before).instanceId !== instanceId)
      throw new UserError(`${instanceId} no longer leads Nomad: run the drill again`);
    await run.cutPower(instanceId);
    const recovery = await awaitRecovery(run, before, victim);
    const text = `the leader ${instanceId} lost its power; ${recovery.text}`;
    if (recovery.state !== "ok") return { ...recovery, text };
    const stored = await run.until(checkMarkers);
    return { ...stored, text: `${text}; ${stored.text}` };
  });
}

/** Nomad's leader in a healthy cluster, in which every peer votes. @throws {UserError} if its loss would cost a quorum. */
function dispensableLeader({ rafts, members }: State): Member {
  for (const [product, { length }] of rafts) {
    if (length < MIN_VOTERS)
      throw new UserError(
        `${product} has ${counted(length, "voter")}, and the drill needs ${MIN_VOTERS}`,
      );
  }
  const name = rafts.get("nomad")?.find(({ leader }) => leader)?.name;
  const member = members.find(({ instanceId, isServer }) => isServer && instanceId === name);
  if (member) return member;
  throw new UserError(`Nomad's leader ${name} is not in the servers' Auto Scaling group`);
}

const Agent = z.object({ member: z.object({ Name: z.string() }) });

/** Makes sure that the drill's own connection outlives the victim. The servers' DNS name leads to all of them. */
async function connectAround(run: Drill, victim: string): Promise<void> {
  if (run.tunnelServer === victim) await openThroughServer(run, ["consul", "vault"]);
  if (run.tunnelServer || process.env.NOMAD_ADDR === run.config.nomad.address) return;
  const agent = await run.nomad.read({ method: "GET", path: "/v1/agent/self" }, Agent);
  if (withoutDomain(agent?.value.member.Name ?? "") === victim)
    throw new UserError(
      `NOMAD_ADDR leads to the leader ${victim}: unset it, or name another server in drover connect --server`,
    );
}
