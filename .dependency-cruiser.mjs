// Imports go one way: functions → runtime → clients → nodes, servers → disruption → cluster → engine → contracts.
// On the user's machine: cli, console → views → clients, cluster.
const NOT_CONTRACTS = "^lambdas/(?!contracts/)";
const OUTSIDE = "^(infra|local|bin|cli|console|views|test)/";
/** A function's own folder; its name is the first group. */
const ROOM =
  "^lambdas/(?!contracts/|engine/|cluster/|disruption/|nodes/|servers/|clients/|runtime/)([^/]+)/";
/** What of it is connected to the world. */
const CONNECTED = "^lambdas/[^/]+/(index[.]ts|connect[.]ts|clients/|kinds/)";
const IMPURE =
  "node_modules/(@aws-sdk|@middy|@aws-lambda-powertools|undici)|^(node:)?(fs|http|https|net|process|child_process)$";

const layer = (name, from, notTo, comment) => ({
  name,
  comment,
  severity: "error",
  from: { path: from },
  to: { path: notTo },
});

export default {
  forbidden: [
    { name: "no-circular", severity: "error", from: {}, to: { circular: true } },
    {
      name: "no-unresolvable",
      severity: "error",
      from: {},
      to: { couldNotResolve: true, pathNot: "^aws-lambda$" },
    },
    layer(
      "contracts-know-nobody",
      "^lambdas/contracts/",
      `${NOT_CONTRACTS}|${OUTSIDE}`,
      "Contracts are shared by everyone and know nobody.",
    ),
    layer(
      "engine-sees-contracts",
      "^lambdas/engine/",
      `^lambdas/(?!engine/|contracts/)|${OUTSIDE}|${IMPURE}`,
      "The engine sees its ports and the contracts, nothing else.",
    ),
    layer(
      "rules-see-engine",
      "^lambdas/(cluster|disruption|nodes|servers)/",
      `^lambdas/(?!cluster/|disruption/|nodes/|servers/|engine/|contracts/)|${OUTSIDE}|${IMPURE}`,
      "Rules that functions share use the engine's ports, like steps.",
    ),
    layer(
      "cluster-sees-engine",
      "^lambdas/cluster/",
      "^lambdas/(disruption|nodes|servers)/",
      "The picture of the cluster serves every function and the views, so it knows no pass and no decision.",
    ),
    layer(
      "disruption-sees-cluster",
      "^lambdas/disruption/",
      "^lambdas/(nodes|servers)/",
      "Disruption rules decide from data. What reads or writes through a pass belongs into nodes.",
    ),
    layer(
      "clients-see-engine",
      "^lambdas/clients/",
      `^lambdas/(?!clients/|cluster/|disruption/|nodes/|servers/|engine/|contracts/)|${OUTSIDE}`,
      "Clients implement the engine's ports.",
    ),
    layer(
      "runtime-sees-clients",
      "^lambdas/runtime/",
      `^lambdas/(?!runtime/|clients/|cluster/|disruption/|nodes/|servers/|engine/|contracts/)|${OUTSIDE}`,
      "The runtime has what the handlers share, and knows no function.",
    ),
    layer(
      "functions-see-no-one-outside",
      ROOM,
      OUTSIDE,
      "Functions know nothing of those who deploy, run or test them.",
    ),
    {
      name: "functions-do-not-see-each-other",
      comment:
        "What two functions need belongs into the engine, the shared rules, the clients or the runtime.",
      severity: "error",
      from: { path: ROOM },
      to: { path: ROOM, pathNot: "^lambdas/$1/" },
    },
    {
      name: "steps-use-ports",
      comment: "Only a function's index.ts, connect.ts, clients/ and kinds/ know real clients.",
      severity: "error",
      from: { path: ROOM, pathNot: CONNECTED },
      to: { path: `^lambdas/(clients|runtime)/|${CONNECTED}|${IMPURE}` },
    },
    layer(
      "infra-sees-contracts",
      "^infra/",
      `${NOT_CONTRACTS}|^(local|views|test)/`,
      "Infrastructure shares only the contracts with the code it deploys.",
    ),
    layer(
      "cli-sees-contracts-and-clients",
      "^(bin|cli|console|views)/",
      "^lambdas/(?!cluster/|contracts/|clients/|engine/stored[.]ts)|^test/",
      "The CLI asks servers, and reads stored items, as the functions do.",
    ),
    layer(
      "views-do-not-render",
      "^views/",
      "^(bin|cli|console|infra)/|node_modules/commander/",
      "Views are data, which the CLI and the console render.",
    ),
    layer(
      "console-imports-no-commands",
      "^console/",
      "^cli/(?!(output|runbooks)[.]ts)",
      "The console reads through views. Of the CLI it only uses the terminal and the request for a run.",
    ),
    layer(
      "page-sees-the-view",
      "^console/page/",
      "^(?!console/(page/|server/view[.]ts)|views/types[.]ts|node_modules/(preact|htm)/)",
      "The browser loads only its own files, preact and htm.",
    ),
    {
      name: "only-tests-and-cli-import-local",
      severity: "error",
      from: { pathNot: "^(local|test|cli)/" },
      to: { path: "^local/" },
    },
    {
      name: "nobody-imports-tests",
      severity: "error",
      from: { pathNot: "^test/" },
      to: { path: "^test/" },
    },
    {
      name: "cli-loads-local-late",
      comment: "The local cluster is slow to load: a command that runs it imports it when it runs.",
      severity: "error",
      from: { path: "^(bin|cli|console)/" },
      to: { path: "^local/", dynamic: false, dependencyTypesNot: ["type-only"] },
    },
  ],
  options: {
    doNotFollow: { path: "node_modules" },
    tsConfig: { fileName: "tsconfig.json" },
    parser: "swc",
    tsPreCompilationDeps: true,
    enhancedResolveOptions: { exportsFields: ["exports"], conditionNames: ["import", "node"] },
  },
};
