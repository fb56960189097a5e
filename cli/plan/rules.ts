import { jobName } from "../../core/cluster/job-names.ts";
import { vpcRangeOf } from "../../core/contracts/config/cidr.ts";
import { UNKNOWN_PLUGIN } from "../../core/contracts/stored/services.ts";
import { listed } from "../../core/contracts/util/text.ts";
import { confirm, type Edit, type Effect, type Rule, refused, safe, warning } from "./change.ts";
import * as pools from "./pools.ts";

const OF_FUNCTIONS = safe("The functions follow it at once. It needs no roll.");
const IN_PLACE = safe("It is updated in place.");
const ADDED = safe("It is added.");
const ZONE_ADDED = confirm(
  "Auto Scaling balances the zones: it replaces some instances by itself, with forced drains, and their local data is lost.",
);
const OF_CONNECTION = warning(
  "If the functions can't connect with it, they drain and heal nothing. Run drover doctor afterwards.",
);
const NEW_CLUSTER =
  "Deploy a second cluster under another name, move the jobs, and destroy this one.";
const NEW_NETWORK = refused(
  `The VPC and its subnets would be replaced under running machines. ${NEW_CLUSTER}`,
);
const { AFTER_ROLL } = pools;

/**
 * The verdict of every field of the configuration. `*` stands for an entry of a list, which is known by its name. The
 * rule of a section covers all its fields, unless those have rules: it then judges only that the section comes or goes.
 */
export const RULES: Readonly<Record<string, Effect | Rule>> = {
  name: ({ from }) => anotherDeployment([String(from)]),
  account: ({ before }) => anotherDeployment([`${before.name} in account ${before.account}`]),
  region: ({ before, after }) =>
    before.name === after.name && before.account === after.account
      ? refused(
          `A deployment can't move, and its IAM roles and buckets have the same names in all Regions. ${NEW_CLUSTER}`,
        )
      : undefined,
  mode: ({ to }) =>
    to === "act"
      ? OF_FUNCTIONS
      : warning("Unless an operator has set the mode, Drover drains, admits and heals nothing."),
  ...each("", "externalNodes notifications replay journal", OF_FUNCTIONS),
  ...each("", "nomad consul vault", OF_CONNECTION),
  ...each(
    "",
    "nodeNames introduction",
    warning("New instances join only if their boot script agrees with it."),
  ),
  tags: safe(
    "Resources are tagged in place. Running instances get the tags when they are replaced.",
  ),
  runbooks: ifRemoved(warning("Runs in progress end, and nobody can start a roll."), OF_FUNCTIONS),
  alarms: ({ after }) => ("off" in after.alarms ? warning("Nobody is told of a fault.") : IN_PLACE),
  rotate: ({ before, after }) => {
    const [old, kept] = [before, after].map(({ rotate }) => rotate?.of.map(({ name }) => name));
    const ended = dropped(old, kept);
    return ended
      ? warning(`These credentials are no longer rotated, and may expire: ${ended}.`)
      : OF_FUNCTIONS;
  },
  ...each("functions.", "memoryMegabytes maxConcurrency environment", OF_FUNCTIONS),
  "functions.logRetentionDays": retention("The functions' logs"),

  "groups.*": ifRemoved(
    warning(
      "Drover no longer drains, heals or admits its instances. Remove its lifecycle hooks, or they time out.",
    ),
    OF_FUNCTIONS,
  ),

  ...each("", "vpc vpc.id", ({ after }) =>
    refused(
      `Security groups can't move to another network. ${after.cluster ? NEW_CLUSTER : "Run drover destroy with the old file first."}`,
    ),
  ),
  ...each("vpc.", "availabilityZones privateSubnetIds", ({ from, to, after }) =>
    dropped(from, to) && (after.cluster || after.platform?.storage)
      ? confirm(
          `Machines and volumes lose ${dropped(from, to)}: Auto Scaling replaces its instances with forced drains.`,
        )
      : after.cluster
        ? ZONE_ADDED
        : IN_PLACE,
  ),
  ...each("vpc.", "cidr serverSecurityGroupIds", OF_CONNECTION),

  cluster: refused(
    "Drover neither adopts a cluster nor hands one over. Deploy this file under another name.",
  ),
  "cluster.network": NEW_NETWORK,
  "cluster.network.cidr": ({ from, to }) =>
    vpcRangeOf(String(from)) === to
      ? safe("The VPC has this range already. Its security groups are corrected.")
      : NEW_NETWORK,
  "cluster.network.zones": ({ from, to }) =>
    String(to).startsWith(String(from))
      ? ZONE_ADDED
      : refused(
          `Subnets and routes would be deleted under running machines. Zones can only be added, at the end. ${NEW_CLUSTER}`,
        ),
  "cluster.network.nat": ({ from, to }) => {
    if (to === "none")
      return warning(
        "Machines lose the internet. Jobs with public images, including the platform's, can't start on a new node.",
      );
    if (from === "none") return IN_PLACE;
    const risk = to === "one" ? " All zones then depend on the first." : "";
    return warning(
      `Open connections to the internet break, and the public addresses change.${risk}`,
    );
  },
  "cluster.network.endpoints": ifDropped((apis) =>
    warning(`Jobs reach ${apis} only through a NAT gateway.`),
  ),
  "cluster.nomadDatacenter": pools.datacenter,
  "cluster.multiRegionSealKey": ({ from = false, to = false }) =>
    from === to
      ? undefined
      : refused(`KMS can't convert a key, and Vault's data needs the deployed key. ${NEW_CLUSTER}`),
  "cluster.servers.count": ({ from, to }) => {
    if (Number(to) > Number(from))
      return safe("The new servers join the quorum, and autopilot follows.");
    const tolerated = to === 1 ? "no failure of a server any more" : "only one failed server";
    return warning(`Servers leave one at a time. The cluster then tolerates ${tolerated}.`);
  },
  ...each("cluster.servers.", "instanceType volumeGigabytes imageId", AFTER_ROLL),
  "cluster.servers.patching": OF_FUNCTIONS,
  "cluster.backup.retentionDays": retention("Snapshots"),
  "cluster.backup.objectLock": ({ to, after }) =>
    to === "compliance"
      ? confirm(
          `Nobody can delete a new snapshot for ${after.cluster?.backup.retentionDays} days, not even the root user.`,
        )
      : safe("It applies to new snapshots."),
  // versions.ts judges them, also when the file stays the same and the servers run something else.
  "cluster.software": () => undefined,
  "cluster.images": AFTER_ROLL,
  "cluster.logins": ({ from }) =>
    from ? warning("Whoever is no longer named can't log in. Jobs keep running.") : IN_PLACE,
  "cluster.logRetentionDays": retention("The machines' logs and Vault's audit log"),
  "cluster.terminationProtection": ({ to }) =>
    to ? IN_PLACE : warning("The stacks can be deleted by accident."),

  "cluster.pools.*": pools.addedOrRemoved,
  "cluster.pools.*.nodePool": pools.nodePool,
  "cluster.pools.*.nomadDatacenter": pools.datacenter,
  "cluster.pools.*.maxSize": pools.maxSize,
  "cluster.pools.*.spotPercent": pools.spotPercent,
  "cluster.pools.*.scaling": pools.scaling,
  "cluster.pools.*.volumes": warning(
    "New machines get these volumes, empty. A volume's data ends with its machine.",
  ),
  "cluster.pools.*.minSize": pools.minSize,
  "cluster.pools.*.warmPool": safe("Only stopped instances come or go."),
  ...each("cluster.pools.*.", "instanceTypes attributes", pools.instanceTypes),
  ...each("cluster.pools.*.", "imageId volumeGigabytes", AFTER_ROLL),
  ...each("cluster.pools.*.", "nodeClass meta docker hostNetworks", pools.offered),
  ...each(
    "cluster.pools.*.",
    "drain join events budget disruption heal capacity patching",
    OF_FUNCTIONS,
  ),

  platform: ifRemoved(
    confirm("The platform's jobs are removed from Nomad, and then its resources."),
    safe("Drover submits the platform's jobs."),
  ),
  ...each("platform.", "nomadTokenSecret clientSecurityGroupIds", IN_PLACE),
  "platform.variables": safe("Nomad updates the jobs whose variables change."),
  "platform.nomadServiceNamespaces": ({ from, to }) =>
    !from || dropped(from, to)
      ? warning("Nomad services of other namespaces are neither routed nor scraped.")
      : IN_PLACE,
  "platform.ingress": ifRemoved(
    confirm(
      "The load balancer, its certificate and its DNS record are deleted: no service is reachable through them.",
    ),
  ),
  "platform.ingress.pool": confirm(
    "Traefik moves before the load balancer follows, so requests fail for some minutes. To avoid that, give a new pool the old nodePool.",
  ),
  ...each(
    "platform.ingress.",
    "domain hostedZoneId",
    confirm("The old DNS record is deleted, and requests that use it fail."),
  ),
  "platform.ingress.internal": refused(
    "A second load balancer can't take over the target group. Deploy without the ingress, and then with the new value.",
  ),
  ...each(
    "platform.ingress.",
    "certificateArn waf allowFrom publicSubnetIds",
    warning("It applies at once, and can lock clients out."),
  ),
  "platform.ingress.retry": safe("Nomad updates Traefik."),
  "platform.metrics": ({ to, before }) => {
    if (to) return ADDED;
    return before.platform?.metrics?.storage === "managed"
      ? warning("Prometheus, its alerts and Grafana end. The workspace keeps the history.")
      : confirm("Prometheus, its alerts and Grafana end, and the history of the metrics is lost.");
  },
  ...each("platform.metrics.", "pool storage", ({ before }) =>
    before.platform?.metrics?.storage === "managed"
      ? warning("Prometheus restarts. The workspace keeps the history.")
      : confirm("Prometheus restarts, and can lose the history of the metrics."),
  ),
  "platform.metrics.retentionDays": retention("Metrics"),
  "platform.metrics.grafana": ({ from }) =>
    from === "off"
      ? ADDED
      : (from === "managed" ? confirm : warning)("Dashboards that were made by hand are lost."),
  "platform.logs": ifRemoved(
    warning("The jobs' logs are no longer collected. Stored logs stay until they expire."),
  ),
  "platform.logs.to": warning(
    "Stored logs stay where they are, and drover logs no longer reads them.",
  ),
  "platform.logs.retentionDays": retention("The jobs' logs"),
  "platform.images": ifRemoved(
    confirm(
      "Nodes may no longer pull from the repositories and caches, so their jobs can't move. The images stay.",
    ),
  ),
  "platform.images.repositories": ifDropped((names) =>
    warning(`The images of ${names} stay in ECR.`),
  ),
  "platform.images.keep": ({ from, to }) =>
    Number(to) < Number(from)
      ? confirm(
          `ECR deletes all but the newest ${to} images of each repository, even if a job uses them.`,
        )
      : IN_PLACE,
  ...each(
    "platform.images.",
    "dockerHubSecret githubSecret",
    ifRemoved(confirm("Jobs with images from this cache can't start on another node."), IN_PLACE),
  ),
  "platform.storage": (edit) => (edit.to ? ADDED : withoutPlugins(edit, ["ebs", "efs"])),
  "platform.storage.pool": (edit) => withoutPlugins(edit, ["ebs", "efs"]),
  "platform.storage.ebs": (edit) => (edit.to ? ADDED : withoutPlugins(edit, ["ebs"])),
  "platform.storage.efs": (edit) => (edit.to ? ADDED : withoutPlugins(edit, ["efs"])),
  "platform.storage.ebsBackupDays": ifRemoved(
    warning("EBS volumes get no more backups."),
    safe("It applies to new backups."),
  ),
  "platform.jobRoles": ({ before, after }) => {
    const [old, kept] = [before, after].map(({ platform }) =>
      platform?.jobRoles?.map(({ namespace, job }) => `${namespace}/${job}`),
    );
    const jobs = dropped(old, kept);
    return jobs ? warning(`These jobs lose their access to AWS at once: ${jobs}.`) : IN_PLACE;
  },
  "platform.issuer": ({ before }) =>
    before.platform
      ? confirm("Jobs can't assume their IAM roles until Nomad's servers have the new issuer.")
      : ADDED,
  "platform.sites.*": ifRemoved(
    confirm(
      "Its machines lose the cluster without a drain. Run drover node remove for each first.",
    ),
  ),
  ...each(
    "platform.sites.*.",
    "cidr vpn",
    confirm("The site's machines lose the cluster until its network agrees."),
  ),
  ...each("platform.sites.*.", "budget disruption drain", OF_FUNCTIONS),
};

/** The file is not about the deployments that exist. */
export function anotherDeployment(others: readonly string[]): Effect {
  return warning(
    `This is a new, empty deployment beside ${listed(others)}, which keeps running and costing money. Two deployments can't share the domain of an ingress.`,
  );
}

/** The same rule for several fields, whose names are separated by spaces. */
function each(section: string, fields: string, rule: Effect | Rule): typeof RULES {
  return Object.fromEntries(fields.split(" ").map((field) => [section + field, rule]));
}

function ifRemoved(removed: Effect, otherwise = ADDED): Rule {
  return ({ to }) => (to === undefined ? removed : otherwise);
}

/** For a list, to which entries can be added safely. */
function ifDropped(judge: (entries: string) => Effect): Rule {
  return ({ from, to }) => (dropped(from, to) ? judge(dropped(from, to)) : ADDED);
}

/** The entries that only the first list has, as a text. */
function dropped(from: unknown = [], to: unknown = []): string {
  return listed(
    [from]
      .flat()
      .filter((entry) => ![to].flat().includes(entry))
      .map(String),
  );
}

function retention(what: string): Rule {
  return ({ from, to }) =>
    Number(to) < Number(from) ? confirm(`${what} older than ${to} days are deleted.`) : IN_PLACE;
}

/** The list of services lacks batch jobs, so even without a claim in it the change needs a confirmation. */
function withoutPlugins({ before, facts }: Edit, plugins: readonly string[]): Effect {
  const claiming = (facts.services ?? []).filter(
    ({ nodePool, desired, csiPlugins }) =>
      nodePool === before.platform?.storage?.pool &&
      desired > 0 &&
      csiPlugins?.some((id) => id === UNKNOWN_PLUGIN || plugins.includes(id)),
  );
  const jobs = listed([...new Set(claiming.map(jobName))]);
  return jobs
    ? refused(
        `The CSI plugins would leave while these jobs claim volumes: ${jobs}. Stop them first.`,
      )
    : confirm(
        "The CSI plugins leave the pool, and any job that claims a volume there loses its access. The data stays.",
      );
}
