import { EC2Client } from "@aws-sdk/client-ec2";
import { listServerInstances } from "../../core/clients/aws/server-instances.ts";
import {
  calledUrl,
  findObstacle,
  SERVER_SECTIONS,
  type ServerSection,
} from "../../core/contracts/config/addresses.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import {
  describeSelector,
  type ServerSelector,
} from "../../core/contracts/config/server-selector.ts";
import { openClient } from "../../views/sources/aws.ts";
import { resolveHost } from "../resolve-host.ts";
import { ok, type Result, type Subject, wrong } from "./finding.ts";

/** Whether the functions can get to the servers of an attached cluster. Needs no deployment, and calls no server. */
export function checkAddresses(config: Config): Subject[] {
  if (config.cluster) return [];
  return SERVER_SECTIONS.map((section) => {
    const selector = section === "vault" ? undefined : config[section]?.servers;
    return selector
      ? [`${section}.servers`, () => checkSelector(selector, section, config)]
      : [`${section}.address`, () => checkAddress(section, config)];
  });
}

async function checkSelector(
  selector: ServerSelector,
  section: ServerSection,
  config: Config,
): Promise<Result[]> {
  const { length } = await listServerInstances(openClient(EC2Client), selector, config);
  const text = `${describeSelector(selector)}: ${length} running in ${config.vpc?.id}`;
  if (length > 0) return [ok(text)];
  return [wrong(text, `start the servers, or correct the field ${section}.servers`)];
}

async function checkAddress(section: ServerSection, config: Config): Promise<Result[]> {
  const url = calledUrl(section, config);
  if (!url) return [];
  const obstacle =
    findObstacle(section, config) ?? findObstacle(section, config, await resolveHost(url.hostname));
  return obstacle ? [(obstacle.isCertain ? wrong : ok)(obstacle.why, obstacle.fix)] : [];
}
