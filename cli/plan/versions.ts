import { serversGroup } from "../../core/contracts/config/cluster.ts";
import { PRODUCTS } from "../../core/contracts/stored/snapshots.ts";
import {
  checkVersions,
  compareVersions,
  distinctVersions,
  type RunningVersions,
  versionsOf,
} from "../../core/contracts/versions.ts";
import { archivesOf, softwareParameters } from "../../infra/machines/software.ts";
import type { StackTemplate } from "../deploy/assembly.ts";
import { type Change, type Comparison, confirm, refused, safe, warning } from "./change.ts";

/** Both configurations name all their versions. A new deployment has no `before`. */
type Versioned = Omit<Comparison, "before"> & Partial<Comparison>;

const UPGRADE =
  "drover deploy --roll takes a snapshot, and rolls the servers and then the pools. Servers can't be downgraded afterwards.";

/** Judges the wanted versions by those that run, or without that fact, by those that are deployed. */
export function compareSoftware(comparison: Versioned): Change[] {
  const [old, wanted] = [comparison.before, comparison.after].map((each) =>
    versionsOf(each?.cluster?.software),
  );
  const findings = checkVersions({ running: runningIn(comparison), wanted: wanted ?? {} });
  return PRODUCTS.flatMap((product) => {
    const [from, to] = [old?.[product], wanted?.[product]];
    const isEdited = from && to && from !== to;
    const change = {
      path: `cluster.software.${product}`,
      edit: isEdited ? `${from} → ${to}` : String(to),
    };
    const finding = findings.find((each) => each.product === product);
    if (finding) {
      const judge = from === to ? warning : finding.code === "unknown-step" ? confirm : refused;
      return { ...change, ...judge(`${finding.message}.`) };
    }
    if (!isEdited) return [];
    return {
      ...change,
      ...(hasOlderServers(comparison) ? warning(UPGRADE) : safe("No server has to change.")),
    };
  });
}

/** Whether this deployment would give the pools versions that servers lack. That holds until an interrupted upgrade is finished. */
export function isUpgrade(comparison: Comparison, deployed: readonly StackTemplate[]): boolean {
  const { after } = comparison;
  const { copied } = softwareParameters(after.name, archivesOf(after));
  const pools = deployed.find(({ id }) => id === "Pools");
  return hasOlderServers(comparison) && !pools?.parameters.includes(copied);
}

/** Whether a wanted version is on no server yet. A later snapshot would be no way back. */
export function beginsUpgrade(comparison: Comparison): boolean {
  return olderByProduct(comparison).some(
    (areOlder) => areOlder.length > 0 && areOlder.every(Boolean),
  );
}

function hasOlderServers(comparison: Versioned): boolean {
  return olderByProduct(comparison).flat().includes(true);
}

/** For each product and each of its versions on the servers, whether that is older than the wanted version. */
function olderByProduct(comparison: Versioned): boolean[][] {
  const wanted = versionsOf(comparison.after.cluster?.software);
  return PRODUCTS.map((product) =>
    distinctVersions(runningIn(comparison).servers, product).map(
      (version) => compareVersions(version, wanted[product] ?? version) < 0,
    ),
  );
}

function runningIn({ before, facts: { running, sizes } }: Versioned): RunningVersions {
  if (!before || (sizes && !sizes.has(serversGroup(before)))) return { servers: [] };
  return running ?? { servers: [versionsOf(before.cluster?.software)] };
}
