import type { Pipeline } from "../../../core/contracts/config/logins.ts";
import { nomadServiceNamespacesOf } from "../../../core/contracts/config/platform.ts";
import type { JobRole } from "../../../core/contracts/config/platform-parts.ts";
import { type Comparison, type Rule, type Rules, warning } from "../change.ts";
import {
  ADDED,
  APPLIES_AT_ONCE,
  dropped,
  each,
  IN_PLACE,
  ifDropped,
  ifHigher,
  ifLower,
  ifRemoved,
  together,
  under,
} from "./kinds.ts";

const MUST_MATCH_PROVIDER = warning(
  "Logins fail unless the value matches the identity provider's settings.",
);
const NO_LOGIN = "can no longer log in. Jobs keep running.";
const NEW_ADMINISTRATORS = warning("The administrators may do everything in Nomad and Vault.");
const TRIGGERED = warning("Matching events start the runbook automatically.");

const pipelines: Rule = ({ from, to }) => {
  const namesOf = (list: unknown): string[] =>
    (list as Pipeline[]).map(
      ({ provider, repository, branch }) => `${provider} ${repository}@${branch}`,
    );
  const lost = dropped(namesOf(from), namesOf(to));
  return lost ? warning(`These pipelines can no longer deploy: ${lost}.`) : ADDED;
};

const allow: Rule = ({ from, to, entry }) => {
  const grantsOf = (list: unknown): string[] =>
    (list as JobRole["allow"]).flatMap(({ actions, resources }) =>
      actions.flatMap((action) => resources.map((resource) => `${action} on ${resource}`)),
    );
  const lost = dropped(grantsOf(from), grantsOf(to));
  return lost ? warning(`The job ${entry} loses these permissions at once: ${lost}.`) : IN_PLACE;
};

/** Who may do what: people, pipelines and jobs. */
export const ACCESS: Rules = {
  "replay.principals": ifDropped((arns) =>
    warning(`Drover no longer accepts events from ${arns}.`),
  ),
  runbooks: ({ after: { runbooks } }) => {
    if (!runbooks) return warning("Runs in progress end, and nobody can start a roll.");
    return runbooks.on.length > 0 ? TRIGGERED : APPLIES_AT_ONCE;
  },
  ...under("runbooks", {
    principals: ifDropped((arns) =>
      warning(`These principals can no longer start runbooks: ${arns}.`),
    ),
    maxNodes: ifLower(warning("Requests that name more nodes are refused.")),
    "on.*": ifRemoved(warning("These events no longer start the runbook."), TRIGGERED),
    ...under("on.*", each("pattern run with", TRIGGERED)),
  }),

  "cluster.logins": (edit) => {
    if (!edit.to) return warning(`People and pipelines ${NO_LOGIN}${lostRoutesWarning(edit)}`);
    return edit.after.cluster?.logins?.administrators.length ? NEW_ADMINISTRATORS : ADDED;
  },
  ...under("cluster.logins", {
    oidc: ifRemoved(warning(`People ${NO_LOGIN}`)),
    ...under(
      "oidc",
      each("issuer clientId clientSecretName scopes userClaim groupsClaim ca", MUST_MATCH_PROVIDER),
    ),
    ...under("github", each("issuer ca createIamProvider", MUST_MATCH_PROVIDER)),
    ...under("gitlab", each("issuer ca createIamProvider", MUST_MATCH_PROVIDER)),
    administrators: ifDropped(
      (groups) => warning(`The members of ${groups} are no longer administrators.`),
      NEW_ADMINISTRATORS,
    ),
    readers: ifDropped((groups) => warning(`The members of ${groups} are no longer readers.`)),
    maxTokenSeconds: ifHigher(
      warning("A user who is removed from a group keeps that group's access for longer."),
      warning("Login tokens expire sooner. A job deployment fails if its token expires first."),
    ),
    "teams.*": (edit) =>
      edit.to
        ? ADDED
        : warning(
            `The people and pipelines of ${edit.entry} ${NO_LOGIN}${lostRoutesWarning(edit)}`,
          ),
    ...under("teams.*", {
      groups: ifDropped((groups, team) =>
        warning(`The members of ${groups} lose their access to ${team}.`),
      ),
      pipelines: together("provider repository branch", pipelines),
      images: ifDropped((names, team) =>
        warning(`The pipelines of ${team} can no longer push to ${names}.`),
      ),
      createHostVolumes: ({ to, entry }) =>
        warning(
          to
            ? `The members of ${entry} can displace any team's kept volume with a dynamic host volume.`
            : `The members of ${entry} can't create dynamic host volumes.`,
        ),
      hostVolumes: ifDropped((names, team) =>
        warning(`${team} can no longer submit jobs that mount ${names}.`),
      ),
    }),
  }),

  "platform.jobRoles.*": ({ to, entry }) =>
    to ? ADDED : warning(`The job ${entry} loses its access to AWS at once.`),
  ...under("platform.jobRoles.*", {
    ...each("group task", ({ to, entry }) =>
      to ? warning(`Other tasks of the job ${entry} lose their access to AWS.`) : IN_PLACE,
    ),
    allow: together("actions resources", allow),
    policyArns: ifDropped(
      (arns, job) => warning(`The job ${job} loses these policies at once: ${arns}.`),
      IN_PLACE,
    ),
  }),
};

/**
 * A sentence to append that names the namespaces whose Nomad services lose their routes; empty if none do. Unless the file
 * sets `platform.nomadServiceNamespaces`, the routed namespaces are derived from the teams, so removing a team removes routes.
 */
export function lostRoutesWarning({ before, after }: Comparison): string {
  const lost = dropped(nomadServiceNamespacesOf(before), nomadServiceNamespacesOf(after));
  return lost && (after.platform?.ingress || after.platform?.metrics)
    ? ` Nomad services in ${lost} are no longer routed or scraped: to keep their routes, list the namespace in platform.nomadServiceNamespaces.`
    : "";
}
