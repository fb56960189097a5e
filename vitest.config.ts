import { availableParallelism } from "node:os";
import { defineConfig } from "vitest/config";
import { IS_GATE } from "./test/helpers/gate.ts";
import { HANG_LIMITS } from "./test/helpers/wait.ts";

/** `npm run test:full` runs these, and `npm test` all others. */
const LONG = [
  // A story for each port call, moment or seed.
  "test/*/{crash,*-crash,port-faults}.test.ts",
  "test/engine/delivery.test.ts",
  "test/simulation/*.test.ts",
  "test/upgrade/{names,work}.test.ts",
  "test/first-start/restore.test.ts",
  "test/notify/grouping.test.ts",
  // Long stories, and large clusters.
  "test/scenarios/*.test.ts",
  "test/drain-client/!(drain|last-task|local-data|spot|verify|windows).test.ts",
  "test/heal-node/{limits,services}.test.ts",
  "test/issue-certificates/certificates-of-500-machines.test.ts",
  "test/join-client/{fails,outages}.test.ts",
  "test/rotate-tokens/{clocks,first-value,trouble,watch,wrapped-trouble}.test.ts",
  "test/run-runbook/{patching,roll,roll-cordon,roll-surge,roll-tasks,sequence}.test.ts",
  "test/run-runbook/{empty,roll-batch-pool,roll-full-pool,roll-outcome,roll-restarts-once}.test.ts",
  "test/scale-pools/{grow-in-a-zone-outage,grow-with-many-jobs,large-cluster,rebalance,shrink}.test.ts",
  "test/servers/{protection,second-source,servers}.test.ts",
  "test/sweep/hooks.test.ts",
  "test/clients/aws/{limits,survey}.test.ts",
  "test/security/in-the-account.test.ts",
  // Servers, a local stack, a boot or a bundle for each case.
  "test/clients/contract.test.ts",
  "test/cli/{demo-stories,doctor,drain,input}.test.ts",
  "test/cli/drill/*.test.ts",
  "test/cli/plan/{cluster,files,pull-request}.test.ts",
  "test/infra/{bundle,cluster-machine,configuration,install,user-data}.test.ts",
];

/** The long files with the most processor time for each test. The gate leaves them to `.ci/run all`. */
const OUTSIDE_GATE = [
  "test/cli/demo-stories.test.ts",
  "test/cli/drill/{drills,tunnels}.test.ts",
  "test/cli/plan/{files,pull-request}.test.ts",
  "test/{drain-client/kept-crash,scenarios/kept-standby,scenarios/kept-downtime,scenarios/kept-volume-is-watched,simulation/kept}.test.ts",
  "test/drain-client/{admissions-at-once,cancelled-maintenance,outage-at-the-deadline}.test.ts",
  "test/run-runbook/{empty,patching,roll,roll-batch-pool,roll-full-pool,roll-outcome,roll-restarts-once}.test.ts",
  "test/scale-pools/grow-in-a-zone-outage.test.ts",
  "test/scenarios/{late-network-still-joins,outage-reaches-the-owner,roll-of-a-full-node}.test.ts",
  "test/scenarios/{breakers-try-again,full-disk-beside-a-database,node-or-job,system-job-updates}.test.ts",
  "test/scenarios/{breaker-probe,budget,image-is-corrected,join-after-a-sealed-vault,kept-volumes}.test.ts",
  "test/scenarios/{database-host-in-a-network-cut,roll-has-a-way-back}.test.ts",
  "test/scenarios/kept-handover{,-sweep}.test.ts",
  "test/scenarios/{failed-roll-is-reported,new-instances-outlive-an-outage,own-image,setup-script}.test.ts",
  "test/simulation/{convergence,deployments,rolls,rotations,season}.test.ts",
];

/** They replace modules, which takes Vite's module runner: each file in a process of its own. */
const IN_A_PROCESS = ["test/cli/deploy.test.ts", "test/infra/automation-stack.test.ts"];
const LONG_IN_A_PROCESS = ["test/infra/synthesis.test.ts"];

/** Drover replaces clients in them. `test:full` runs them a second time with groups that launch first, as Drover's own pools do. */
const BOTH_WAYS = [
  "test/drain-client/{announced-ends,voluntary}.test.ts",
  "test/heal-node/{heal,limits}.test.ts",
  "test/run-runbook/{nodes,roll,roll-cordon}.test.ts",
  "test/scenarios/{budget,roll-in-a-window,roll-unplaced-member}.test.ts",
];

const IN_MEMORY = {
  setupFiles: ["test/cli/own-environment.ts", "test/helpers/property-seed.ts"],
  // The tests keep nothing in modules: loading those anew for each file would take a third of the time.
  isolate: false,
  // Node loads the modules itself, as in production. Vite's module runner costs a tenth more processor time.
  experimental: { viteModuleRunner: false, nodeLoader: false },
};

export default defineConfig({
  test: {
    reporters: "minimal",
    silent: "passed-only",
    ...HANG_LIMITS,
    // Each worker loads and optimizes all code anew.
    maxWorkers: Math.min(4, availableParallelism()),
    // The workers keep the cores busy, so V8's own threads would only add their overhead.
    execArgv: [
      "--max-semi-space-size=64",
      "--min-semi-space-size=64",
      "--initial-old-space-size=512",
      "--single-threaded-gc",
      "--v8-pool-size=1",
    ],
    fsModuleCache: true,
    restoreMocks: true,
    unstubEnvs: true,
    env: {
      AWS_REGION: "eu-central-1",
      AWS_ACCESS_KEY_ID: "test",
      AWS_SECRET_ACCESS_KEY: "test",
      // A test without credentials must not ask the machine's metadata service for some.
      AWS_EC2_METADATA_DISABLED: "true",
      POWERTOOLS_LOG_LEVEL: "SILENT",
      POWERTOOLS_METRICS_DISABLED: "true",
      // CloudFormation's own rules take ten times as long as all else that the CDK does.
      ...(!process.env.CI && { CDK_VALIDATION: "false" }),
    },
    projects: [
      { name: "quick-process", include: IN_A_PROCESS },
      {
        ...IN_MEMORY,
        name: "quick",
        include: ["test/**/*.test.ts"],
        exclude: [
          ...LONG,
          ...IN_A_PROCESS,
          ...LONG_IN_A_PROCESS,
          "test/e2e/*.test.ts",
          "test/e2e/{install,real}/**",
        ],
      },
      { name: "full-process", include: LONG_IN_A_PROCESS },
      { ...IN_MEMORY, name: "full", include: LONG, exclude: IS_GATE ? OUTSIDE_GATE : [] },
      {
        ...IN_MEMORY,
        name: "full-launch-first",
        include: process.env.CI && !IS_GATE ? BOTH_WAYS : [],
        env: { TEST_LAUNCHES_FIRST: "true" },
      },
    ].map((test) => ({ extends: true, test })),
  },
});
