import { providersOf } from "../../core/contracts/config/logins.ts";
import { loginsVersion } from "../../core/contracts/logins.ts";
import type { Difference } from "../../core/contracts/stored/first-start.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import type { LoginPlan, Part, Start } from "./ports.ts";
import { activeVault, apply, journalNewDifferences } from "./upkeep.ts";

type Step = () => Promise<readonly Difference[]>;

const PLANS: Readonly<Record<string, (pass: Start) => Promise<LoginPlan>>> = {
  Nomad: ({ ports }) => ports.nomad.logins(),
  async Vault(pass) {
    const { active, rootToken } = await activeVault(pass);
    return active.logins(rootToken);
  },
};

/** Sets up the configured logins in Nomad and Vault, removes logins that are no longer configured, and records the problems. */
export async function reconcileLogins(pass: Start): Promise<void> {
  const { config, discover } = pass.ports.logins;
  const before = pass.record.logins;
  if (!config && !before) return;
  const secretVersions = { ...before?.secretVersions };
  const differences: Difference[] = [];
  /** Runs the steps, and stops if a server is unavailable. Keeps only the first failure, which usually causes the later ones. */
  async function attempt(name: string, text: string, steps: () => Promise<readonly Step[]>) {
    const failures: PortError[] = [];
    const keep = (error: unknown): [] => {
      if (!(error instanceof PortError)) throw error;
      failures.push(error);
      return [];
    };
    for (const step of await steps().catch(keep)) {
      differences.push(...(await step().catch(keep)));
      if (failures.at(-1)?.kind === "unavailable") break;
    }
    const [first] = failures;
    if (first) differences.push({ name, state: "failed", reason: `${text}: ${first.message}` });
  }
  for (const [title, plan] of Object.entries(PLANS)) {
    const steps = async () => stepsOf(await plan(pass), secretVersions, pass);
    await attempt(title, `can't set up the logins in ${title}`, steps);
  }
  for (const each of providersOf(config)) {
    await attempt(each.provider, `can't use ${each.issuer}`, () => discover(each).then(() => []));
  }
  journalNewDifferences(differences, before?.differences, pass);
  const logins = { version: loginsVersion(config), differences, secretVersions };
  pass.record = { ...pass.record, logins };
}

/**
 * The steps of a plan, with removals first, so that access is revoked before any is granted. The steps update
 * `secretVersions` in place.
 */
function stepsOf(
  { parts, obsolete }: LoginPlan,
  secretVersions: Record<string, string>,
  pass: Start,
): readonly Step[] {
  const removals = obsolete.map(({ name, remove }) => async () => {
    await remove();
    pass.did(`removed ${name}`);
    // Also forgets dependent parts, such as a group's alias, whose names end with the removed part's name.
    const kept = Object.entries(pass.record.written ?? {}).filter(([part]) => !part.endsWith(name));
    pass.record = { ...pass.record, written: Object.fromEntries(kept) };
    return [];
  });
  const applied = new Set<Part>();
  const updates = parts.map((part) => async () => {
    if (part.needs && !applied.has(part.needs)) return [];
    const differences = await apply(part, pass, true);
    applied.add(part);
    return differences;
  });
  const secrets = parts
    .filter(({ hasSecret }) => hasSecret)
    .map((part) => async () => {
      const { version } = await pass.ports.logins.clientSecret();
      const isDue = applied.has(part) && secretVersions[part.name] !== version;
      const found = isDue && (await part.read());
      if (!found) return [];
      await part.write(found, true);
      secretVersions[part.name] = version;
      pass.did(`gave ${part.name} the current client secret`);
      return [];
    });
  return [...removals, ...updates, ...secrets];
}
