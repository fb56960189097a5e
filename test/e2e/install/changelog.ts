// The changelog's steps since the last release, with files that need them. Rewrite these stories when a release is recorded.
import { copyFileSync } from "node:fs";
import { join } from "node:path";
import { expect, it } from "vitest";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "../../helpers/launches.ts";
import { ACCOUNT } from "../machinery/processes.ts";
import { createCluster, editFile, startOwnCluster } from "./first-deployment.ts";
import { readResources } from "./stateful-resources.ts";
import { PATH_WITH_THIS_NODE as PATH } from "./tarball.ts";
import { openAccount } from "./trial.ts";
import { deployOver, inProject } from "./two-releases.ts";

const INTRODUCTION_KEY = "Automation/IntroductionKeyC2EEBEBA";
const OPERATORS = `arn:aws:iam::${ACCOUNT}:role/operators`;
const RULE = { name: "disk-full", pattern: { source: ["aws.cloudwatch"] }, run: "Replace Nodes" };
const ruleWith = (fields) => ({
  ...RULE,
  with: { nodes: "$.detail.instance-id", why: "its disk is full", ...fields },
});

export function itFollowsTheChangelog(root: string, releases: () => object[]): void {
  it("the changelog's steps take a created cluster to this release and back", async (test) => {
    const project = join(root, "created-steps");
    const env = await openAccount(test, project, PATH);
    const [last, current] = releases().map((release) => inProject(release, project, env));
    await createCluster(last, project, (config) => {
      const disruption = { singleReplica: "auto" };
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
        images: { repositories: ["web"] },
      };
      const on = [ruleWith({ acceptDowntime: ["cache"] })];
      config.runbooks = { principals: [OPERATORS], maxNodes: 5, on };
    });
    const before = await protections();
    expect(before).toEqual({ bins: 0, keys: 0, guardsAllowLists: false, expiring: 1 });

    const file = join(project, "drover.yaml");
    copyFileSync(file, `${file}.backup`);
    editFile(project, ({ cluster, runbooks }) => {
      rename(cluster.pools[1], { minSize: "min", maxSize: "most" });
      rename(runbooks, { maxNodes: "mostNodes" });
    });
    // For the last release both spellings are the same deployment.
    await last.drover("plan --detailed-exitcode");
    expect(await current.drover("plan", [1])).toMatch(/"min", "most".*"mostNodes"/);
    copyFileSync(`${file}.backup`, file);
    editFile(project, ({ cluster, runbooks, platform }) => {
      rename(runbooks.on[0].with, { acceptDowntime: "acceptDataLoss" });
      cluster.pools[1].disruption.keepDisks = false;
      platform.images.keep = 200;
    });
    expect(await current.drover("deploy --yes", [1])).toMatch(
      /\$1\.84 for 100 GB.*ipstrategy\.depth=1.*--confirm platform\.ingress/,
    );
    expect(await protections()).toEqual(before);
    await deployOver(last, current, "platform.ingress");
    expect(await protections()).toEqual({ bins: 1, keys: 1, guardsAllowLists: true, expiring: 1 });

    expect(await last.drover("plan", [1])).toContain("keepDisks");
    copyFileSync(`${file}.backup`, file);
    await current.drover("deploy --yes");
    expect(await protections()).toMatchObject({ expiring: 0 });
    await rollBack(current, last);
    expect(await protections()).toEqual(before);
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
      const [groups, functions] = [[{ name: "clients-v1" }], { environment: endpoints }];
      Object.assign(config, { mode: "act", groups, introduction: {}, functions });
    });
    await last.drover("deploy --yes");
    const policy = await introductionPolicy();
    expect(policy.mayDecrypt).toBe(false);

    expect(await current.drover("deploy --yes", [1])).toMatch(
      /IntroductionPolicyArn.*--confirm introduction\.kmsKeyId/,
    );
    expect(await current.drover("deploy --yes --confirm introduction.kmsKeyId", [1])).toMatch(
      /add launchHooks: \["join"\].*add terminateHooks: \["drain"\]/,
    );
    expect(await introductionPolicy()).toEqual(policy);
    editFile(project, ({ groups: [group] }) => {
      Object.assign(group, { launchHooks: ["join"], terminateHooks: ["drain"] });
    });
    const address = "https://vault.example.internal:8200";
    editFile(project, (config) => Object.assign(config, { vault: { address } }));
    await current.drover("deploy --yes --confirm introduction.kmsKeyId");
    // A role that has had the policy attached beforehand gets the right with the deployment.
    expect(await introductionPolicy()).toEqual({ ...policy, mayDecrypt: true });

    expect(await last.drover("plan", [1])).toContain("vault.login");
    editFile(project, ({ vault }) =>
      Object.assign(vault, { login: { method: "aws", role: "none" } }),
    );
    await current.drover("deploy --yes");
    await rollBack(current, last);
    expect(await introductionPolicy()).toEqual(policy);
  });
}

async function rollBack(current, last): Promise<void> {
  expect(await last.drover("deploy --yes", [1])).toContain(`--confirm ${INTRODUCTION_KEY}`);
  await deployOver(current, last, INTRODUCTION_KEY);
}

function rename(section: object, names: Record<string, string>): void {
  for (const [from, to] of Object.entries(names)) {
    section[to] = section[from];
    delete section[from];
  }
}

/** What the deployed templates have of this release's new defaults. */
async function protections() {
  const resources = await readResources();
  const count = (isMatch) => resources.filter(isMatch).length;
  return {
    bins: count(({ id }) => id.includes("RecycleBin")),
    keys: count(({ id, Type }) => Type === "AWS::KMS::Key" && id.includes("IntroductionKey")),
    guardsAllowLists: JSON.stringify(resources).includes("guard_allow_lists"),
    expiring: count(
      ({ Type, Properties }) => Type === "AWS::ECR::Repository" && Properties.LifecyclePolicy,
    ),
  };
}

/** The policy for the instances' role. CloudFormation would replace it for a change of any property but its document. */
async function introductionPolicy() {
  const { physicalId, Properties } = (await readResources()).find(
    ({ id, Type }) => Type === "AWS::IAM::ManagedPolicy" && id.includes("Introduction"),
  );
  const { PolicyDocument, ...fixed } = Properties;
  return { physicalId, fixed, mayDecrypt: JSON.stringify(PolicyDocument).includes("kms:Decrypt") };
}
