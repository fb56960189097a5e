import { describeLostQuorum, NO_LEADER } from "../../core/contracts/server-outage.ts";
import { CODES } from "../../core/contracts/stored/table.ts";
import { KINDS, quorumOf, serverProblems, startTitle } from "../servers.ts";
import { type Cluster, sweepFallback } from "../sources/watch.ts";
import type { Problem } from "./problem.ts";

const OF_SERVERS = { code: "servers", tone: "bad", subject: { kind: "servers" } } as const;
const NO_LEADER_PAGE = "drover docs alarms servers-without-leader";
const DEGRADED_PAGE = "drover docs alarms servers-degraded";

/**
 * The servers' problems, as drain-server sees them from inside the VPC. None are reported during a first start or a restore,
 * when unhealthy servers are expected.
 */
export function* serverHealthProblems({ sources }: Cluster, now: Date): Iterable<Problem> {
  const { servers, start } = sources.control.fresh ?? {};
  if (!servers || !start?.completedAt || start.restoring) return;
  const problems = serverProblems(servers, now);
  if (problems.length === 0) return;
  const page = servers.products.some(({ why }) => why) ? NO_LEADER_PAGE : DEGRADED_PAGE;
  yield {
    ...OF_SERVERS,
    title: "The servers are not healthy",
    why: `${problems.join("; ")}.`,
    command: describeLostQuorum(servers) ? "drover recover" : page,
  };
}

/** A first start or a restore that has not finished. */
export function* startProblems({ config, sources: { control } }: Cluster): Iterable<Problem> {
  if (!config.cluster || !control.value) return;
  const { start } = control.value;
  if (start?.waiting?.code === CODES.setUp) return;
  yield {
    ...OF_SERVERS,
    code: "first-start",
    tone: start?.completedAt ? "bad" : "warn",
    title: `${startTitle(start)} has not finished`,
    why: start?.waiting?.why ?? "It has not begun.",
    command: "drover history first-start --follow",
    since: start?.waiting?.since,
  };
}

/** Servers without a leader, or with unhealthy voters. */
export function* raftProblems(cluster: Cluster): Iterable<Problem> {
  for (const kind of KINDS) {
    const { state, fresh } = cluster.raft[kind];
    const { title, why = "" } = state;
    const peers = fresh ?? sweepFallback(cluster, kind)?.servers;
    const quorum = peers?.[0] && quorumOf(peers);
    const outage = { ...OF_SERVERS, why, command: NO_LEADER_PAGE };
    if (NO_LEADER.test(why)) yield { ...outage, title: `${title} has no leader` };
    else if (why.includes("is sealed")) yield { ...outage, title: `${title} is sealed` };
    else if (quorum && quorum.tone !== "ok")
      yield {
        ...OF_SERVERS,
        tone: quorum.tone,
        title: `${title} has unhealthy servers`,
        why: quorum.text,
        command: DEGRADED_PAGE,
      };
  }
}
