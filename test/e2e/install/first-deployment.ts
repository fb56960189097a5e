import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { parse, stringify } from "yaml";
import { DROVER_NOMAD_TOKEN } from "../../../local/nomad/access.ts";
import { startCliWorld } from "../../helpers/cli.ts";
import { ACCOUNT } from "../machinery/processes.ts";
import { markSoftwareCopied } from "./deployments.ts";
import { trigger } from "./stored-items.ts";

/**
 * Deploys the cluster `shop` from the file of `drover init --new`, after `edit` has changed it. The
 * file pins the release's default versions, as the manual advises before an upgrade or a rollback.
 */
export async function createCluster({ drover, source }, project: string, edit: (config) => void) {
  await drover("init --new --name shop --alarm-email ops@example.com");
  editFile(project, ({ cluster }) => Object.assign(cluster, { software: defaultsOf(source) }));
  const file = editFile(project, edit);
  expect(await drover("deploy --yes", [1])).toContain("can't download");
  await markSoftwareCopied(file);
  await drover("deploy --yes");
  // The sweep does nothing before the CA exists.
  await trigger("issue-certificates");
}

/** The section `cluster.software` that pins a release's default versions. */
export function defaultsOf(source: string): object {
  const pins = readFileSync(join(source, "infra/machines/software.sha256"), "utf8");
  const pairs = pins.matchAll(/^(\w+) +([a-z]+)_(.+)_linux_amd64\.zip\n(\w+)/gm);
  return Object.fromEntries(
    pairs.map(([, amd64, product, version, arm64]) => [
      product,
      { version, sha256: { amd64, arm64 } },
    ]),
  );
}

/** Changes a project's `drover.yaml`. @returns its path. */
export function editFile(project: string, edit: (config) => void): string {
  const file = join(project, "drover.yaml");
  const config = parse(readFileSync(file, "utf8"));
  edit(config);
  writeFileSync(file, stringify(config));
  return file;
}

/**
 * The models of a team's Nomad and Auto Scaling group.
 * @returns also the variables that lead the SDK and the commands there, and the command that attaches Drover.
 */
export async function startOwnCluster(project: string, hooks = []) {
  const { cluster, environment, stop } = await startCliWorld({ account: ACCOUNT });
  onTestFinished(stop);
  const [instance] = cluster.addGroup({ name: "clients-v1", instances: 3, hooks });
  writeFileSync(join(project, "token"), cluster.nomad.createToken(DROVER_NOMAD_TOKEN));
  const endpoints = {
    AWS_ENDPOINT_URL_AUTO_SCALING: environment.AWS_ENDPOINT_URL,
    AWS_ENDPOINT_URL_EC2: environment.AWS_ENDPOINT_URL,
  };
  const init =
    `init --name shop --group clients-v1 --nomad ${environment.NOMAD_ADDR} --token-file token --yes ` +
    `--operator arn:aws:iam::${ACCOUNT}:role/operators --alarm-email ops@example.com`;
  const nomad = { NOMAD_ADDR: environment.NOMAD_ADDR, NOMAD_TOKEN: cluster.nomad.managementToken };
  return { cluster, instance, endpoints, nomad, init };
}
