import {
  describeLostQuorum,
  describeStaleHealth,
  OUTAGES,
  type Outage,
} from "../../../core/contracts/server-outage.ts";
import type { ServersOutage } from "../../../core/contracts/stored/causes.ts";
import type { ServerHealth } from "../../../core/contracts/stored/server-health.ts";
import { PRODUCTS, type Product, TITLES } from "../../../core/contracts/stored/snapshots.ts";
import { formatTime, secondsBetween } from "../../../core/contracts/util/time.ts";
import type { FoundCause } from "./cause.ts";
import type { Check } from "./context.ts";

const FAULT = { finding: "servers-unusable", subject: "the servers" } as const;
/** Longer than an election or a reboot. */
const TOLERATED_SECONDS = 180;

interface ServersCheck {
  /** The state for the next sweep. */
  readonly outage?: ServersOutage | undefined;
  readonly cause?: FoundCause | undefined;
  /** A product that new machines need has been away for long. */
  readonly blocksJoins?: boolean;
}

/** Reports, once for the deployment, that Drover can't use Nomad, Consul or Vault. A rejected token has its own message. */
export async function checkServers(check: Check): Promise<ServersCheck> {
  const { survey, before, faults, ports, tryCall } = check;
  const { at, config } = survey;
  const stored = config.cluster && (await tryCall("the servers' health", ports.serverHealth));
  const health = stored && !describeStaleHealth(stored, at) ? stored : undefined;
  const outages = PRODUCTS.flatMap((product): [Product, Outage][] => {
    const outage =
      health?.products.find((each) => each.product === product)?.outage ?? survey.outages[product];
    return outage ? [[product, outage]] : [];
  });
  faults.keep(FAULT);
  const found = describe(new Map(outages), health);
  if (!found) {
    if (survey.nodes && (health || !config.cluster))
      faults.end(FAULT, "They answer, and have a leader.");
    return {};
  }
  const { code, facts, advice, command } = found;
  const known = before.serversOutage;
  const since = known?.since ?? at;
  const outage = { since, code, codeSince: known?.code === code ? known.codeSince : at };
  if (secondsBetween(since, at) < TOLERATED_SECONDS) return { outage };
  const blocksJoins = outages.some(([each]) => each !== "vault" || config.introduction?.vault);
  if (config.cluster && (await isExpected(health, check))) return { outage, blocksJoins };
  const why = `${facts}. This began at ${formatTime(since)}. ${advice}`;
  const cause = { ...FAULT, code, title: "Drover can't use the servers", why, command };
  // Returning servers pass through other states, which are no news.
  const isSettled = secondsBetween(outage.codeSince, at) >= TOLERATED_SECONDS;
  if (isSettled || !faults.isReported(FAULT.finding, FAULT.subject))
    faults.add({ ...FAULT, code, why, command });
  return { outage, cause, blocksJoins };
}

/** Whether the servers are being set up, restored or deleted. */
async function isExpected(
  health: ServerHealth | undefined,
  { ports, tryCall }: Check,
): Promise<boolean> {
  if (health?.wanted === 0) return true;
  const start = await tryCall("the first start", ports.firstStart);
  if (!start) return !health?.servers.some(({ hasData }) => hasData);
  return !start.completedAt || start.restoring !== undefined;
}

const NO_LEADER_PAGE = "drover docs alarms servers-without-leader";
const REPAIRS = {
  "quorum-lost": {
    advice: "Recover the cluster from the servers that are left:",
    command: "drover recover",
  },
  "machine-down": {
    advice: "Drover repairs or replaces a server where that is safe. If the outage lasts:",
    command: NO_LEADER_PAGE,
  },
  sealed: {
    advice:
      "Unless somebody has sealed it on purpose, unseal it. With a KMS seal, check that the key is enabled, and restart Vault. For the steps:",
    command: NO_LEADER_PAGE,
  },
  "no-leader": {
    advice:
      "Bring a majority of the servers back, and check that they reach each other. For the steps:",
    command: NO_LEADER_PAGE,
  },
  "no-answer": {
    advice:
      "Check the security groups and routes between Drover's functions and the servers, and that the agents run and are not overloaded. To see which requests fail:",
    command: "drover doctor",
  },
} as const;

function describe(
  outages: ReadonlyMap<Product, Outage>,
  health: ServerHealth | undefined,
): Record<"code" | "facts" | "advice" | "command", string> | undefined {
  const first = (Object.keys(OUTAGES) as Outage[]).find((each) =>
    [...outages.values()].includes(each),
  );
  if (!first) return undefined;
  const lost = health && describeLostQuorum(health);
  const withData = health?.servers.filter(({ hasData }) => hasData !== false);
  const machines = (withData ?? []).flatMap(({ instanceId, problem }) =>
    problem ? `server ${instanceId}: ${problem}` : [],
  );
  if (withData?.length === 0) machines.push("no server is in service");
  const isDown = first === "no-answer" && machines.length >= (withData?.length ?? 1);
  const code = lost ? "quorum-lost" : isDown ? "machine-down" : first;
  const states = [...outages].map(([product, outage]) => `${TITLES[product]} ${OUTAGES[outage]}`);
  return { code, facts: [states.join(", "), lost ?? machines].flat().join("; "), ...REPAIRS[code] };
}
