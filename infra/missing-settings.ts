import type { Config } from "../core/contracts/config/index.ts";
import { placeholderOperator } from "../core/contracts/config/runbooks.ts";

/** What a valid configuration leaves switched off for security, or too open: by field, a warning with the line to add. */
export function missingSettings(config: Config): ReadonlyMap<string, string> {
  const { account, cluster, replay, externalNodes } = config;
  const { networks, services } = externalNodes;
  const warnings = new Map<string, string>();
  const known = Object.keys(networks);
  const named = services.flatMap(({ providers }) => providers ?? known[0] ?? "PROVIDER");
  const lacking = [...new Set(named)].filter((provider) => !known.includes(provider));
  if (lacking.length > 0) {
    const lines = lacking.map((provider) => `${JSON.stringify(provider)}: [192.0.2.0/24]`);
    warnings.set(
      "externalNodes.networks",
      "Announced nodes are refused unless externalNodes.networks has their provider and address. Add to " +
        `externalNodes, with your own ranges:\n  networks: { ${lines.join(", ")} }`,
    );
  }
  // A cluster that Drover creates is operated with runbooks, and needs the bus only for announcements.
  const needsBus = !cluster || services.length > 0 || known.length > 0;
  if (needsBus && replay.principals.length === 0) {
    warnings.set(
      "replay.principals",
      'Without replay.principals nobody may announce nodes, or run "drover put-event" or "drover rotate". Add, ' +
        `with your own roles:\n  replay: { principals: ["arn:aws:iam::${account}:role/OPERATOR"] }`,
    );
  }
  const problem = problemOfOperators(config);
  if (problem) {
    warnings.set(
      "runbooks.principals",
      `${problem} Name your own roles:\n  runbooks: { principals: ["arn:aws:iam::${account}:role/OPERATOR"] }\n`,
    );
  }
  return warnings;
}

function problemOfOperators({ account, runbooks }: Config): string | undefined {
  if (!runbooks) return 'Without runbooks.principals nobody may use "drover run".';
  // The examples have it with another account.
  if (runbooks.principals.some((arn) => arn === placeholderOperator(arn.split(":")[4] ?? ""))) {
    return "runbooks.principals still has the placeholder.";
  }
  if (!runbooks.principals.some((arn) => arn.endsWith(`::${account}:root`))) return undefined;
  return "Everybody in the account who may put events can drain, replace and roll machines.";
}
