// Part of `npm run deps`: only core/cluster/replicas.ts interprets Nomad's verdict, and only core/cluster/checks.ts asks for
// the checks of a replica. docs/contributing/architecture.md, "Services", has the rules.
import { globSync, readFileSync } from "node:fs";

const RULES = [
  {
    // Other files may declare the field, or set it to a constant.
    pattern: /\bdeploymentHealth\b(?!\??: (boolean|true|false|body\.))/,
    owner: "core/cluster/replicas.ts",
    advice: "reads Nomad's verdict: ask replicaState",
  },
  {
    pattern: /DeploymentStatus[?!]?\.Healthy\b/,
    owner: "core/clients/nomad/allocations.ts",
    advice: "reads Nomad's verdict from a response: use verdictOf",
  },
  {
    pattern: /\.checkResult\(/,
    owner: "core/cluster/checks.ts",
    advice: "reads a replica's checks: use openChecks",
  },
];

const faults = globSync("{core,lambdas,views,cli,console}/**/*.ts").flatMap((file) => {
  const code = readFileSync(file, "utf8");
  return RULES.flatMap(({ pattern, owner, advice }) => {
    if (file === owner) return pattern.test(code) ? [] : `${pattern} no longer matches ${owner}`;
    return pattern.test(code) ? `${file} ${advice} of ${owner} instead` : [];
  });
});

console.log(faults.join("\n") || "Nomad's verdict and the checks each have one reader");
process.exit(faults.length === 0 ? 0 : 1);
