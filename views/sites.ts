import type { ServiceRow } from "../core/contracts/stored/services.ts";
import type { SiteReport } from "../core/contracts/stored/table.ts";
import { counted } from "../core/contracts/util/text.ts";

/** What the sweep has seen of a site. */
export interface SiteState {
  /** `well`: healthy. `degraded`: some machines are offline or not in service. `cut`: the VPC reaches none of them. */
  readonly kind: "well" | "degraded" | "cut";
  readonly text: string;
}

export function siteStateOf({ machines, inService, unreachable, offline }: SiteReport): SiteState {
  if (machines === 0) return { kind: "well", text: "no machines" };
  if (unreachable === machines) {
    const text =
      offline < machines
        ? `THE LINK IS CUT: the VPC reaches none of its machines, and Systems Manager reaches ${machines - offline} of ${machines}`
        : "neither the VPC nor Systems Manager reaches any of its machines: the link is cut, or they are off";
    return { kind: "cut", text };
  }
  const parts = [
    `${inService} of ${counted(machines, "machine")} in service`,
    unreachable > 0 && `${unreachable} not reachable from the VPC`,
    offline > 0 && `${offline} not reachable by Systems Manager`,
  ];
  const kind = inService < machines || offline > 0 ? "degraded" : "well";
  return { kind, text: parts.filter(Boolean).join(", ") };
}

const SITE_LOSS: Readonly<Record<string, string>> = { survives: "yes", down: "no" };

/** Whether the task group keeps a healthy replica without its site; `-` if it has no replica at a site. */
export function siteSurvivalOf({ siteLoss = "-" }: ServiceRow): string {
  return SITE_LOSS[siteLoss] ?? siteLoss;
}
