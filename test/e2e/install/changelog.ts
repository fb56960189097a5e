// The changelog's steps since the last release, with files that need them. Rewrite these stories when a release is recorded.
// The steps for `ClientIP` and allow lists need a running Traefik: test/e2e/real/allow-lists.test.ts has them.
import { join } from "node:path";
import { CloudFormation } from "@aws-sdk/client-cloudformation";
import { expect, it, onTestFinished } from "vitest";
import { serveFace } from "../../../local/server-model.ts";
import { LAUNCH_HOOK, TERMINATE_HOOK } from "../../helpers/launches.ts";
import { ACCOUNT } from "../machinery/processes.ts";
import { markSoftwareCopied } from "./deployments.ts";
import { createCluster, defaultsOf, editFile, startOwnCluster } from "./first-deployment.ts";
import { definitionsOf, readResources } from "./stateful-resources.ts";
import { sweepAs } from "./stored-items.ts";
import { USER_PATH as PATH } from "./tarball.ts";
import { openAccount } from "./trial.ts";
import { deployOver, inProject } from "./two-releases.ts";

export function itFollowsTheChangelog(root: string, releases: () => object[]): void {
  it("the changelog's steps take a created cluster to this release and back", async (test) => {
    const project = join(root, "created-steps");
    const env = await openAccount(test, project, PATH);
    const [last, current] = releases().map((release) => inProject(release, project, env));
    await createCluster(last, project, (config) => {
      const certificateArn = `arn:aws:acm:${config.region}:${ACCOUNT}:certificate/0a1b2c3d`;
      const ingress = { domain: "apps.example.com", certificateArn, pool: "default" };
      config.platform = { ingress };
    });
    const traefik = { image: "traefik:v3.2", extra_args: ["--providers.file.directory=/etc"] };
    editFile(project, ({ platform }) => Object.assign(platform, { variables: { traefik } }));
    await last.drover("deploy --yes");
    const leaks = await restoreTest();
    expect(leaks).toEqual({ projectHasRights: true, hasNamedRole: false, passesRole: false });
    // The command for the servers' disks finds them by this tag.
    expect(await volumeNames()).toContain("shop-servers");

    expect(await current.drover("plan", [1])).toMatch(/3\.3 or newer.*--providers\.file/);
    editFile(project, ({ platform }) => delete platform.variables);
    await deployOver(last, current);
    expect(await restoreTest()).toEqual({
      projectHasRights: false,
      hasNamedRole: true,
      passesRole: true,
    });

    // MiniStack has no machines to roll.
    await markSoftwareCopied(editFile(project, ({ cluster }) => delete cluster.software));
    expect(await current.drover("deploy --yes")).toContain("still need a roll: shop-servers");
    expect(await softwareOfServers()).toMatch(/consul_2\.1\.1.*vault_2\.2\.3/);

    expect(await last.drover("deploy --yes", [1])).toMatch(/would downgrade servers/);
    const software = defaultsOf(current.source);
    editFile(project, ({ cluster }) => Object.assign(cluster, { software }));
    await current.drover("deploy --yes");
    await last.drover("deploy --yes");
    expect(await last.drover("status")).toContain(`with Drover ${last.version} `);
    expect(await softwareOfServers()).toMatch(/consul_2\.1\.1.*vault_2\.2\.3/);
    expect(await restoreTest()).toEqual(leaks);
  });

  it("the changelog's steps take an attached cluster to this release and back", async (test) => {
    const project = join(root, "attached-steps");
    const account = await openAccount(test, project, PATH);
    const { cluster, endpoints, nomad, init } = await startOwnCluster(project, [
      { ...LAUNCH_HOOK, name: "join" },
      { ...TERMINATE_HOOK, name: "drain" },
    ]);
    const env = { ...account, ...endpoints, ...nomad };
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

    cluster.nomad.registerJob({ id: "web", count: 2, dockerVolumes: ["/var/log/web:/logs"] });
    const blocked = /web.*would leave its data behind.*\/var\/log\/web/;
    await expect.poll(() => last.drover("services", [0, 1, 2])).toMatch(blocked);
    editFile(project, ({ groups: [group] }) => {
      group.disruption = { rules: [{ job: "web", leavePaths: ["/var/log/web"] }] };
    });
    const [confirmation] = /--confirm \S+rules/.exec(await last.drover("deploy --yes", [1]));
    await last.drover(`deploy --yes ${confirmation}`);
    const resources = await readResources();
    const before = definitionsOf(resources);
    const table = resources.find(({ Type }) => Type === "AWS::DynamoDB::Table").physicalId;

    // A plan takes the deployed release from the last sweep.
    await sweepAs(last, table);
    await deployOver(last, current);
    await sweepAs(current, table);
    const listed = await current.drover("services");
    expect(listed).toContain("web");
    expect(listed).not.toMatch(blocked);

    const pipeline = inProject(current, project, { ...env, ...(await withoutLambda()) });
    expect(await pipeline.drover("deploy --yes", [1])).toContain("--confirm deployment");
    expect(await pipeline.drover("deploy --yes --confirm deployment")).toContain("is deployed");

    await deployOver(current, last);
    expect(definitionsOf(await readResources())).toEqual(before);
  });
}

/** Whom the deployed templates give the restore test's rights. */
async function restoreTest() {
  const resources = (await readResources()).filter(({ id }) => id.includes("/RestoreTest"));
  const ofType = (type: string) =>
    resources.filter(({ Type }) => Type === `AWS::${type}`).map(({ Properties }) => Properties);
  const [projectRole] = ofType("CodeBuild::Project")[0].ServiceRole["Fn::GetAtt"];
  const holders = ofType("IAM::Policy").flatMap(({ Roles }) => Roles.map(({ Ref }) => Ref));
  return {
    projectHasRights: holders.includes(projectRole),
    hasNamedRole: ofType("IAM::Role").some(({ RoleName }) => RoleName === "shop-restore-test"),
    passesRole: JSON.stringify(ofType("Events::Rule")).includes("serviceRoleOverride"),
  };
}

/** The tags `Name` that the launch templates give to volumes. */
async function volumeNames(): Promise<string[]> {
  return (await readResources())
    .flatMap(({ Properties }) => Properties?.LaunchTemplateData?.TagSpecifications ?? [])
    .filter(({ ResourceType }) => ResourceType === "volume")
    .map(({ Tags }) => Tags.find(({ Key }) => Key === "Name").Value);
}

async function softwareOfServers(): Promise<string> {
  const { Stacks } = await new CloudFormation({}).describeStacks({ StackName: "shop-servers" });
  const { OutputValue } = Stacks[0].Outputs.find(({ OutputKey }) => OutputKey === "Software");
  return OutputValue.split(" ").sort().join(" ");
}

/** MiniStack denies nothing. @returns the variable with which a command may not read the functions, and so their configuration. */
async function withoutLambda() {
  const { address, close } = await serveFace((_, response) => {
    response.writeHead(403, { "x-amzn-errortype": "AccessDeniedException" }).end("{}");
  }, 0);
  onTestFinished(close);
  return { AWS_ENDPOINT_URL_LAMBDA: address };
}
