import { HeadObjectCommand, NotFound, S3Client } from "@aws-sdk/client-s3";
import { GetParametersCommand, PutParameterCommand, SSMClient } from "@aws-sdk/client-ssm";
import { Command } from "commander";
import { readOperatingConfigFile } from "../../core/contracts/config/file.ts";
import { archivesOf, softwareParameters } from "../../infra/machines/software.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { configOption, type DeploymentOptions, findConfigured, withConfig } from "../deployment.ts";
import { downloadVerified, releaseKey } from "../download.ts";
import { print, showStatusLine } from "../output.ts";
import { progressOf, upload } from "../transfer.ts";
import { updateSoftware } from "../update-software.ts";

interface Options extends DeploymentOptions {
  readonly update?: boolean;
}

/** `drover software`: fills the bucket from which the machines of a cluster install their programs. */
export function softwareCommand(): Command {
  return new Command("software")
    .description(
      "verify Nomad, Consul, Vault and the CNI plugins, and copy them to a cluster's bucket",
    )
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .option("--update", "only write the newest patch releases into cluster.software")
    .addHelpText(
      "after",
      `
"drover deploy" does this itself. If you deploy otherwise, run it after the stack Foundation, and again after an
upgrade or a change of cluster.software. It skips what the bucket has already.

Each archive must have the checksum in cluster.software, or Drover's default. For Nomad, Consul and Vault, HashiCorp's
release key must also have signed that checksum. The CNI plugins are checked by their checksum only.

--update takes the checksums from HashiCorp's signed lists, and needs no AWS credentials.`,
    )
    .action(async (path: string | undefined, options: Options) => {
      const access = options.update ? "read" : "change";
      const { file } = await findConfigured({ config: path ?? options.config }, access);
      if (options.update) return updateSoftware(file);
      await copySoftware(file);
      print(`\nNext: ${withConfig("drover deploy", file)}`);
    });
}

/**
 * Copies the missing archives to the cluster's software bucket. Then it sets the SSM parameter that marks these
 * versions as copied, without which the stacks with machines can't be deployed.
 */
export async function copySoftware(
  path: string,
  archives = archivesOf(readOperatingConfigFile(path)),
): Promise<void> {
  const { name, account, region, cluster } = readOperatingConfigFile(path);
  if (!cluster) throw new UserError(`${path} has no section cluster, so Drover installs nothing`);
  const parameters = softwareParameters(name, archivesOf({ name, cluster }));
  const Bucket = await readParameter(parameters.bucket, region);
  if (!Bucket) {
    throw new UserError(
      `${name} has no software bucket yet: run ${withConfig("drover deploy", path)}`,
    );
  }
  const s3 = openClient(S3Client, { region });
  const key = releaseKey();
  for (const archive of archives) {
    const object = { Bucket, Key: archive.file, ExpectedBucketOwner: account };
    const ChecksumSHA256 = Buffer.from(archive.sha256, "hex").toString("base64");
    const stored = await s3
      .send(new HeadObjectCommand({ ...object, ChecksumMode: "ENABLED" }))
      .catch((error: unknown) => {
        if (!(error instanceof NotFound)) throw error;
      });
    if (stored?.ChecksumSHA256 === ChecksumSHA256) {
      print(`${archive.file}: already in the bucket`);
      continue;
    }
    print(`${archive.file}: downloading`);
    const Body = await downloadVerified(archive, key, progressOf("Downloading"));
    print(`${archive.file}: verified, uploading ${Math.ceil(Body.length / 2 ** 20)} MB`);
    await upload({ region }, { ...object, Body, ChecksumSHA256 }, progressOf("Uploading"));
    showStatusLine();
  }
  await openClient(SSMClient, { region }).send(
    new PutParameterCommand({
      Name: parameters.copied,
      Value: Bucket,
      Type: "String",
      Overwrite: true,
    }),
  );
}

/** The value of a parameter, or undefined if it does not exist. */
export async function readParameter(name: string, region: string): Promise<string | undefined> {
  const found = await openClient(SSMClient, { region }).send(
    new GetParametersCommand({ Names: [name] }),
  );
  return found.Parameters?.[0]?.Value;
}
