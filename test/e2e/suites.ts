import { IS_GATE } from "../helpers/gate.ts";

/** One run of vitest, with at most one cluster at a time. */
export interface Suite {
  readonly name: string;
  /** Whether its files are in `test/e2e` and need the deployed app, or in `test/e2e/real`. */
  readonly isDeployed: boolean;
  /** For vitest. */
  readonly args: readonly string[];
}

const REAL_NOMAD = "test/e2e/real-nomad.test.ts";
const DEPLOYED_IN_GATE = ["test/e2e/join.test.ts", "test/e2e/scale-in.test.ts"];
const real = (...names: string[]): string[] => names.map((name) => `test/e2e/real/${name}.test.ts`);
const without = (files: string[]): string[] => files.map((file) => `--exclude=${file}`);

const POOLS = real("pools");
const HANDS_OFF = real(
  "hands-off",
  "untidy-roll",
  "hookless-roll",
  "unfit-image",
  "moves",
  "service-down",
  "advice",
  "shared-names",
  "failed-scaling",
  "autoscaling",
  "existing-cluster",
  "operators-drain",
  "frozen-host",
  "failed-release",
  "quorum",
  "sealed-vault",
  "job-settings",
  "batch-runs",
  "slow-downloads",
);
const CONTRACTS = real(
  "nomad-contract",
  "nomad-releases",
  "consul-contract",
  "leaderless-contract",
  "job-plan",
  "succeeded-runs",
  "job-details",
  "batch-results",
);
const SERVERS = real(
  "servers",
  "long-outage",
  "found-servers",
  "dead-server",
  "purged-client",
  "withdrawn-release",
);
const BACKUP = real("backup");
const BOOTED = real("cluster", "platform", "allow-lists");
const TOOLS = real(
  "console",
  "console-jobs",
  "destroy",
  "rebuild",
  "toolkit",
  "templates",
  "terraform",
);

/** Each file is in exactly one suite. A new file belongs to `deployed` or `agents`. */
const SUITES: readonly Suite[] = [
  { name: "deployed", isDeployed: true, args: IS_GATE ? DEPLOYED_IN_GATE : without([REAL_NOMAD]) },
  { name: "real-nomad", isDeployed: true, args: [REAL_NOMAD] },
  { name: "pools", isDeployed: false, args: POOLS },
  // Its clients and those of `pools` together are too many for two busy cores.
  { name: "hands-off", isDeployed: false, args: HANDS_OFF },
  { name: "contracts", isDeployed: false, args: CONTRACTS },
  { name: "servers", isDeployed: false, args: SERVERS },
  { name: "backup", isDeployed: false, args: BACKUP },
  { name: "booted", isDeployed: false, args: BOOTED },
  { name: "tools", isDeployed: false, args: TOOLS },
  {
    name: "agents",
    isDeployed: false,
    args: without([POOLS, HANDS_OFF, CONTRACTS, SERVERS, BACKUP, BOOTED, TOOLS].flat()),
  },
];

/** The files in `real/pools`. The titles of their tests begin with these names. */
const TOPICS = ["availability", "capacity", "storage"];

/**
 * What a command line asks for: a suite, `real` and files of that folder, or files of the deployed app. Without a name,
 * all suites. Flags are passed to vitest.
 */
export function suitesFor(args: readonly string[]): Suite[] {
  const [name, ...rest] = args;
  const named = SUITES.find((suite) => suite.name === name);
  if (named) return [{ ...named, args: [...named.args, ...rest] }];
  if (name === "real") {
    const [topic = "", ...flags] = rest;
    const own = TOPICS.includes(topic) ? [...POOLS, "-t", `${topic}: `, ...flags] : rest;
    return [{ name, isDeployed: false, args: own }];
  }
  if (!args.every((arg) => arg.startsWith("--")))
    return [{ name: "deployed", isDeployed: true, args }];
  return SUITES.map((suite) => {
    const withOwnResults = args.map((arg) => arg.replace(/\.json$/, `-${suite.name}.json`));
    return { ...suite, args: [...suite.args, ...withOwnResults] };
  });
}

/** Whether a suite has the test of the Terraform module. Without a file, it has all. */
export function needsTerraform({ name, args }: Suite): boolean {
  const files = args.filter((arg) => !arg.startsWith("-"));
  return (
    files.some((file) => file.includes("terraform")) || (name === "real" && files.length === 0)
  );
}
