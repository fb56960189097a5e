import { readDataWarnings } from "../core/clients/aws/local-data.ts";
import type { Variables } from "../core/clients/http/variables.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { plain } from "../core/contracts/util/text.ts";
import { UserError } from "../views/errors.ts";
import { describeProblem } from "../views/problems/problem.ts";
import { type ProblemList, readProblems } from "../views/problems/read.ts";
import {
  dataProblems,
  lossProblems,
  serviceProblems,
  volumeProblems,
} from "../views/problems/services.ts";
import { openServices, type Services } from "../views/services.ts";
import {
  readLosses,
  readRuns,
  readSweep,
  readUnfinished,
  type TableConnection,
} from "../views/sources/table.ts";
import { readOnlyCluster } from "../views/sources/watch.ts";
import type { Block } from "./screen.ts";

/* The problems and the services of `drover status`. Both come from one reading of the services. */

interface Reading {
  readonly services: Promise<Services>;
  readonly list: Promise<ProblemList>;
}

export function readWithConfig(
  config: Config,
  table: TableConnection,
  variables: Variables,
): Reading {
  const cluster = readOnlyCluster(config, table, variables);
  const list = readProblems(cluster);
  const services = list.then(() => {
    const { value, state } = cluster.sources.services;
    if (value) return value;
    throw new UserError(state.why);
  });
  return { services, list };
}

/** Without a configuration, only the problems that are recorded in the DynamoDB table can be found. */
export function readFromTable(table: TableConnection, now: Date): Reading {
  const services = openServices({ table: async () => table }, {})();
  const list = Promise.all([
    services.catch(() => undefined),
    readUnfinished(table),
    readSweep(table),
    readRuns(table).then((runs) => readDataWarnings(table, runs)),
    readLosses(table),
  ]).then(([serviceList, unfinished, { short, sweep }, data, losses]): ProblemList => {
    const ofServices = serviceProblems(serviceList?.services ?? [], unfinished, short, now);
    const why = "no configuration names the deployment. Pass --config.";
    return {
      problems: [
        ...lossProblems(losses),
        ...volumeProblems(sweep),
        ...ofServices,
        ...dataProblems(data),
      ],
      unread: [{ title: "Other problems", state: "not-asked", why }],
    };
  });
  return { services, list };
}

/** Each problem with the command that addresses it, and a line for each cause of the sources that could not be read. */
export function problemItems({ problems, unread }: ProblemList): Block["items"] {
  const inOneLine = (command: string): string => plain(command).replace(/\s/g, " ");
  const items = problems.map((problem) => ({
    text: describeProblem(problem.whyLines ? { ...problem, why: "" } : problem).trimEnd(),
    details: problem.whyLines,
    command: inOneLine(problem.command),
    afterwards: problem.afterwards && {
      ...problem.afterwards,
      command: inOneLine(problem.afterwards.command),
    },
  }));
  // The block "Services" reports its own failure.
  const missing = unread.filter(({ title }) => title !== "Services");
  const gaps = [...Map.groupBy(missing, ({ why }) => why)].map(
    ([why, some]) =>
      `Not known: ${some.map(({ title }) => title.toLowerCase()).join(", ")}: ${why}`,
  );
  return [...items, ...gaps];
}
