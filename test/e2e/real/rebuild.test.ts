import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { CloudFormation } from "@aws-sdk/client-cloudformation";
import { EC2 } from "@aws-sdk/client-ec2";
import { KMS } from "@aws-sdk/client-kms";
import { S3 } from "@aws-sdk/client-s3";
import { afterAll, expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { KEPT_VOLUME_TAGS } from "../../../core/contracts/stored/local-data.ts";
import { snapshotBucket } from "../../../core/contracts/stored/snapshots.ts";
import { markSoftwareCopied } from "../install/deployments.ts";
import { fromManual } from "../install/kept-volume.ts";
import { run } from "../install/tarball.ts";
import { completeBuckets, openAccount, storeData } from "../install/trial.ts";
import { inventory } from "../machinery/inventory.ts";
import { REPOSITORY } from "../machinery/processes.ts";

// The stacks' side of a rebuild, on MiniStack. test/machines/rebuild-story.ts has the servers' side.
const folder = mkdtempSync(join(tmpdir(), "drover-rebuild-"));
afterAll(() => rmSync(folder, { recursive: true }));

it("a destroyed cluster gets no new seal key, and is rebuilt with one setting", {
  timeout: 3_600_000,
}, async (test) => {
  const root = join(folder, "shop");
  const env = await openAccount(test, root, `${join(REPOSITORY, "bin")}:${process.env.PATH}`);
  const drover = (line: string) => run(root, env, "bash", "-ec", `drover ${line} 2>&1`);
  const [kms, file] = [new KMS({}), join(root, "drover.yaml")];
  const keyOf = async (alias: string) =>
    (await kms.describeKey({ KeyId: `alias/shop-${alias}` })).KeyMetadata.Arn;
  await drover("init --new --name shop");
  const config = parse(readFileSync(file, "utf8"));
  config.cluster.pools.push(...parse(fromManual("pools:")).cluster.pools);
  async function synthesize(out: string, sealKeyArn?: string) {
    writeFileSync(file, stringify({ ...config, cluster: { ...config.cluster, sealKeyArn } }));
    return drover(`deploy --dry-run --out ${out}`);
  }
  /** The download of the software interrupts each deployment after Foundation. */
  async function deploy(out: string) {
    await expect(drover(`deploy --yes --app ${out}`)).rejects.toThrow("can't download");
    await markSoftwareCopied(file);
    const printed = await drover(`deploy --yes --app ${out}`);
    await completeBuckets("shop");
    return printed;
  }

  await synthesize("new.out");
  await deploy("new.out");
  await storeData("shop");
  const [seal, ca, kept] = [await keyOf("seal"), await keyOf("ca"), await keptResources()];
  await new EC2({}).createTags({
    Resources: [kept.at(-1)],
    Tags: [{ Key: KEPT_VOLUME_TAGS.formatted, Value: "true" }],
  });
  await drover("destroy --confirm shop");

  const left = await inventory();
  await expect(drover("deploy --yes --app new.out")).rejects.toThrow(
    new RegExp(`refused +cluster.sealKeyArn.*${seal}.*--delete-data`, "s"),
  );
  await expect(synthesize("rebuilt.out", seal)).rejects.toThrow("lacks a snapshot of Consul");
  for (const Key of ["consul.snap", "vault.snap"])
    await new S3({}).putObject({ Bucket: snapshotBucket(config), Key, Body: "data" });
  await kms.scheduleKeyDeletion({ KeyId: seal });
  await expect(drover("deploy --yes --app rebuilt.out")).rejects.toThrow("cancel-key-deletion");
  await kms.cancelKeyDeletion({ KeyId: seal });
  await kms.enableKey({ KeyId: seal });
  expect(await inventory()).toEqual(left);

  const printed = await deploy("rebuilt.out");
  expect(printed).toContain("shop is deployed");
  expect(printed).toContain("warning: ");
  expect(printed).not.toMatch(/Acknowledge with|cdk import|cdk deploy/);
  expect(await keyOf("seal")).toBe(seal);
  expect(await keyOf("ca")).not.toBe(ca);
  expect(await keptResources()).toEqual(kept);
  expect(await drover("restore --list")).toMatch(/Nomad.*Consul.*Vault/s);
  expect(await drover("deploy --dry-run --app rebuilt.out")).toContain("has not changed");
  await expect(drover("deploy --yes --app new.out")).rejects.toThrow(
    "the plan refuses cluster.sealKeyArn",
  );

  await drover("destroy --confirm shop --delete-data --confirm-data-loss");
  expect((await kms.describeKey({ KeyId: seal })).KeyMetadata.KeyState).toBe("PendingDeletion");
  expect(await drover("deploy --dry-run --app new.out")).not.toContain("sealKeyArn");
});

/** The ids under which the stacks have the machines' log groups, the snapshots' bucket and the kept volume. */
async function keptResources(): Promise<string[]> {
  const ids = [];
  for (const [stack, type] of Object.entries({
    foundation: "Logs::LogGroup",
    backup: "S3::Bucket",
    pools: "EC2::Volume",
  })) {
    const { StackResources } = await new CloudFormation({}).describeStackResources({
      StackName: `shop-${stack}`,
    });
    const found = StackResources.filter(({ ResourceType }) => ResourceType === `AWS::${type}`);
    expect(found, type).not.toEqual([]);
    ids.push(...found.map(({ PhysicalResourceId }) => PhysicalResourceId).sort());
  }
  return ids;
}
