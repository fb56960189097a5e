// The changelog's steps since the last release, with files that need them. Rewrite these stories when a release is recorded.
// For the file, "Unreleased" only has the step to pin the versions, which `createCluster` does.
import { join } from "node:path";
import { expect, it } from "vitest";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "../../helpers/launches.ts";
import { ACCOUNT } from "../machinery/processes.ts";
import { createCluster, editFile, startOwnCluster } from "./first-deployment.ts";
import { definitionsOf, readResources } from "./stateful-resources.ts";
import { USER_PATH as PATH } from "./tarball.ts";
import { openAccount } from "./trial.ts";
import { deployOver, inProject } from "./two-releases.ts";

const OPERATORS = `arn:aws:iam::${ACCOUNT}:role/operators`;
const RULE = {
  name: "disk-full",
  pattern: { source: ["aws.cloudwatch"] },
  run: "Replace Nodes",
  with: { nodes: "$.detail.instance-id", why: "its disk is full", acceptDataLoss: ["cache"] },
};

export function itFollowsTheChangelog(root: string, releases: () => object[]): void {
  it("the changelog's steps take a created cluster to this release and back", async (test) => {
    const project = join(root, "created-steps");
    const env = await openAccount(test, project, PATH);
    const [last, current] = releases().map((release) => inProject(release, project, env));
    await createCluster(last, project, (config) => {
      const disruption = { singleReplica: "auto", keepDisks: false };
      const instanceTypes = ["t4g.small"];
      config.cluster.pools.push({
        name: "ingress",
        instanceTypes,
        minSize: 2,
        maxSize: 4,
        disruption,
      });
      const certificateArn = `arn:aws:acm:${config.region}:${ACCOUNT}:certificate/0a1b2c3d`;
      config.platform = {
        ingress: { domain: "apps.example.com", certificateArn },
        images: { repositories: ["web"], keep: 200 },
      };
      config.runbooks = { principals: [OPERATORS], maxNodes: 5, on: [RULE] };
    });
    await expectUpgradeAndRollback(last, current);
  });

  it("the changelog's steps take an attached cluster to this release and back", async (test) => {
    const project = join(root, "attached-steps");
    const account = await openAccount(test, project, PATH);
    const { cluster, endpoints, init } = await startOwnCluster(project, [
      { ...LAUNCH_HOOK, name: "join" },
      { ...TERMINATE_HOOK, name: "drain" },
    ]);
    const env = { ...account, ...endpoints };
    const [last, current] = releases().map((release) => inProject(release, project, env));
    await last.drover(init);
    // The team has made its own hooks, and needs none from `drover init`.
    cluster.aws.autoScaling.group("clients-v1").hooks.delete(TERMINATE_HOOK.name);
    editFile(project, (config) => {
      const groups = [{ name: "clients-v1", launchHooks: ["join"], terminateHooks: ["drain"] }];
      const vault = { address: "https://vault.example.internal:8200" };
      const functions = { environment: endpoints };
      Object.assign(config, { mode: "act", groups, introduction: {}, vault, functions });
    });
    await last.drover("deploy --yes");
    await expectUpgradeAndRollback(last, current);
  });
}

async function expectUpgradeAndRollback(last, current): Promise<void> {
  const before = definitionsOf(await readResources());
  await deployOver(last, current);
  await deployOver(current, last);
  expect(definitionsOf(await readResources())).toEqual(before);
}
