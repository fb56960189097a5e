import { architectureOf, type Pool } from "../../../core/contracts/config/pools.ts";
import { DEFAULT_SETUP_SECONDS } from "../../../core/contracts/config/setup.ts";
import { type Rules, warning } from "../change.ts";
import { AFTER_ROLL, each, ifLower, ifReplaced, warningWithRoll } from "./kinds.ts";

type Machines = Pick<Pool, "attributes" | "instanceTypes">;

const OWN_IMAGE = warningWithRoll(
  "New machines start from the parameter's AMI at once, and whoever writes the parameter gets root access to them.",
  "Try it with --roll.",
);
const NEW_SCRIPT = warningWithRoll(
  "New machines run the script as root. If it fails, no machine can be added or replaced.",
  "Try it with --roll.",
);

/** The fields that servers and pools have in common. */
export const MACHINES: Rules = {
  volumeGigabytes: ifLower(
    warning("New machines have a smaller disk, on which their data may not fit."),
    AFTER_ROLL,
  ),
  imageId: ifReplaced(
    AFTER_ROLL,
    warning("The AMI is pinned: deployments and patching no longer update it."),
  ),
  image: (edit) =>
    edit.to ? OWN_IMAGE(edit) : warning("New machines lack what your image provides."),
  "image.parameter": OWN_IMAGE,
  "image.owners": warning(
    "Deployments and patching accept only the AMIs of these accounts, which get root access to new machines.",
  ),
  setup: (edit) =>
    edit.to ? NEW_SCRIPT(edit) : warning("New machines lack what the script installs."),
  ...each("setup.script setup.scriptFile", NEW_SCRIPT),
  "setup.timeoutSeconds": ({ from = DEFAULT_SETUP_SECONDS, to = DEFAULT_SETUP_SECONDS }) => {
    if (from === to) return undefined;
    return Number(to) < Number(from)
      ? warning("A new machine does not join if its script takes longer.")
      : AFTER_ROLL;
  },
};

/** A sentence to append if the CPU architecture changes; otherwise empty. */
export function architectureChangeWarning(old: Machines, wanted: Machines): string {
  return architectureOf(old) === architectureOf(wanted)
    ? ""
    : ` From the next launch on, machines are ${architectureOf(wanted)}. Container images that exist only for ${architectureOf(old)} fail on them.`;
}

/** A sentence to append if the architecture changes while a pinned AMI stays the same; otherwise empty. */
export function imageArchitectureWarning(
  old: Machines & Pick<Pool, "imageId">,
  wanted: Machines & Pick<Pool, "imageId">,
): string {
  return old.imageId && old.imageId === wanted.imageId && architectureChangeWarning(old, wanted)
    ? ` If ${old.imageId} is for ${architectureOf(old)}, no new machine can launch: change imageId, too.`
    : "";
}

/** Whether each wanted instance type is known to be at least as large as one of the old types. */
export function isAsLarge(old: Machines, wanted: Machines): boolean {
  return shapesOf(wanted).every((shape) =>
    shapesOf(old).some(
      ({ type, kind, cpus, gigabytes }) =>
        (type !== undefined && type === shape.type) ||
        ([shape.kind, "burstable"].includes(kind) &&
          shape.cpus >= cpus &&
          shape.gigabytes >= gigabytes),
    ),
  );
}

interface Shape {
  readonly type?: string;
  /** `general`, `burstable`, or the name of a family with other hardware, whose sizes are comparable only within that family. */
  readonly kind: string;
  /** NaN if the type's name does not imply a size. */
  readonly cpus: number;
  readonly gigabytes: number;
}

/** The instance sizes, in multiples of `large`, which has two vCPUs. */
const SIZES: Readonly<Record<string, number>> = {
  nano: 1 / 16,
  micro: 1 / 8,
  small: 1 / 4,
  medium: 1 / 2,
  large: 1,
  xlarge: 2,
};
/** The memory of the size `large`, by the first letter of a family. */
const GIGABYTES: Readonly<Record<string, number>> = { c: 4, m: 8, t: 8, r: 16 };

/** Derives the sizes from the types' names, since a plan that only compares two files runs without AWS credentials. */
function shapesOf({ attributes, instanceTypes = [] }: Machines): Shape[] {
  if (attributes)
    return [
      {
        kind: "general",
        cpus: Number(attributes.cpus[0]),
        gigabytes: Number(attributes.memoryGigabytes[0]),
      },
    ];
  return instanceTypes.map((type) => {
    const [, family = "", times, size = ""] = /^(.+)\.(\d*)(.+)$/.exec(type) ?? [];
    const scale = Number(times || 1) * Number(SIZES[size]);
    const [, letter = ""] = /^(t(?=[2-9])|[cmr](?=[5-9]))\d[agi]?(-flex)?$/.exec(family) ?? [];
    const kind = letter === "t" ? "burstable" : letter ? "general" : family;
    return { type, kind, cpus: 2 * scale, gigabytes: (GIGABYTES[letter] ?? 0) * scale };
  });
}
