import { availableParallelism } from "node:os";
import { parseArgs } from "node:util";

// Set before anything reads them: the handlers' own logs and metrics are no part of a measurement.
Object.assign(process.env, {
  AWS_REGION: "eu-central-1",
  AWS_ACCESS_KEY_ID: "bench",
  AWS_SECRET_ACCESS_KEY: "bench",
  CHECKPOINT_DISABLE: "1",
  POWERTOOLS_LOG_LEVEL: "SILENT",
  POWERTOOLS_METRICS_DISABLED: "true",
});

const { positionals, values: flags } = parseArgs({
  allowPositionals: true,
  options: {
    nodes: { type: "string" },
    function: { type: "string" },
    baseline: { type: "string" },
    seeds: { type: "string" },
    trace: { type: "string" },
    incident: { type: "string" },
    "nomad-ms": { type: "string" },
    allocations: { type: "string" },
    checks: { type: "string" },
    binpack: { type: "boolean" },
    "fixed-size": { type: "boolean" },
    busy: { type: "boolean" },
    "no-roll": { type: "boolean" },
    routes: { type: "boolean" },
    real: { type: "boolean" },
  },
});

/** The cases; each measures and returns what its lines of JSON hold. */
const CASES: Record<string, () => Promise<Record<string, unknown>[]>> = {
  storm: async () => (await import("./storm.ts")).storm(),
  "join-storm": async () => (await import("./join-storm.ts")).joinStorm(),
  interruptions: async () => (await import("./interruptions.ts")).interruptions(),
  availability: async () => (await import("./availability.ts")).availability(),
  capacity: async () => (await import("./capacity.ts")).capacity(),
  "hands-off": async () => (await import("./hands-off.ts")).handsOff(),
  roll: async () => (await import("./roll.ts")).roll(flags),
  dense: async () => (await import("./dense.ts")).dense(flags),
  idle: async () => (await import("./roll.ts")).idle(flags),
  sweep: async () => (await import("./sweep.ts")).sweep(),
  size: async () => (await import("./size.ts")).size(flags),
  "bad-days": async () => (await import("./bad-days.ts")).badDays(flags),
  twin: async () => (await import("./twin/index.ts")).twin(flags),
  servers: async () => (await import("./servers.ts")).deadServer(),
  ingress: async () => (await import("./ingress.ts")).ingress(),
  services: async () => (await import("./services.ts")).services(),
  "services-pages": async () => (await import("./services-pages.ts")).servicesPages(flags),
  commands: async () => (await import("./commands.ts")).commands(flags),
};

const unknown = positionals.filter((name) => !(name in CASES));
if (unknown.length > 0) {
  console.error(`no such case: ${unknown.join(", ")}; there are ${Object.keys(CASES).join(", ")}`);
  process.exit(2);
}
const names = positionals.length > 0 ? positionals : Object.keys(CASES);
for (const name of names) {
  const lines = (await CASES[name]?.()) ?? [];
  for (const line of lines) {
    console.log(JSON.stringify({ case: name, cores: availableParallelism(), ...line }));
  }
}
process.exit();
