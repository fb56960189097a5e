import { createHash } from "node:crypto";
import { HeadObjectCommand, NotFound, PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { GetParametersCommand, PutParameterCommand, SSMClient } from "@aws-sdk/client-ssm";
import { Command } from "commander";
import { type Archive, archivesOf, softwareParameters } from "../../infra/machines/software.ts";
import { readConfigFile } from "../../lambdas/contracts/config/file.ts";
import { UserError } from "../../views/errors.ts";
import { configOption, type DeploymentOptions, findConfigured, withConfig } from "../deployment.ts";
import { print } from "../output.ts";

/** `drover software`: fills the bucket from which the machines of a cluster install their programs. */
export function softwareCommand(): Command {
  return new Command("software")
    .description(
      "verify Nomad, Consul, Vault and the CNI plugins, and copy them to a cluster's bucket",
    )
    .argument("[config]", "the same as --config")
    .addOption(configOption())
    .addHelpText(
      "after",
      `
"drover deploy" does this itself. If you deploy otherwise, run it after the stack Foundation, and again after an
upgrade or a change of cluster.software. It skips what the bucket has already.

Each archive must have the checksum in cluster.software, or Drover's default. For Nomad, Consul and Vault, HashiCorp's
release key must also have signed that checksum. The CNI plugins are checked by their checksum only.`,
    )
    .action(async (path: string | undefined, options: DeploymentOptions) => {
      const { file } = await findConfigured({ config: path ?? options.config }, "change");
      await copySoftware(file);
      print(`\nNext: ${withConfig("drover deploy", file)}`);
    });
}

/**
 * HashiCorp's release key, as listed on https://www.hashicorp.com/trust/security. Only its fingerprint is pinned, so
 * that a later expiry date and a revocation both take effect.
 */
const RELEASE_KEY = {
  url: "https://www.hashicorp.com/.well-known/pgp-key.txt",
  fingerprint: "c874011f0ab405110d02105534365d9472d7468f",
};

/** Copies the archives that the bucket of the cluster in a configuration file lacks, and then lets its stacks be deployed. */
export async function copySoftware(
  path: string,
  archives = archivesOf(readConfigFile(path)),
): Promise<void> {
  const { name, account, region, cluster } = readConfigFile(path);
  if (!cluster) throw new UserError(`${path} has no section cluster, so Drover installs nothing`);
  const parameters = softwareParameters(name, archivesOf({ name, cluster }));
  const Bucket = await readParameter(parameters.bucket, region);
  if (!Bucket) {
    throw new UserError(
      `${name} has no software bucket yet: run ${withConfig("drover deploy", path)}`,
    );
  }
  const s3 = new S3Client({ region });
  for (const archive of archives) {
    const object = { Bucket, Key: archive.file, ExpectedBucketOwner: account };
    const ChecksumSHA256 = Buffer.from(archive.sha256, "hex").toString("base64");
    const stored = await s3
      .send(new HeadObjectCommand({ ...object, ChecksumMode: "ENABLED" }))
      .catch((error: unknown) => {
        if (!(error instanceof NotFound)) throw error;
      });
    if (stored?.ChecksumSHA256 === ChecksumSHA256) {
      print(`${archive.file}: is in the bucket already`);
      continue;
    }
    print(`${archive.file}: downloading`);
    const Body = await downloadVerified(archive);
    print(`${archive.file}: verified, uploading ${Math.ceil(Body.length / 2 ** 20)} MB`);
    await s3.send(new PutObjectCommand({ ...object, Body, ChecksumSHA256 }));
  }
  await new SSMClient({ region }).send(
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
  const found = await new SSMClient({ region }).send(new GetParametersCommand({ Names: [name] }));
  return found.Parameters?.[0]?.Value;
}

/**
 * Downloads an archive from its maker.
 * @param fingerprint of the key that signs HashiCorp's releases.
 * @throws {UserError} unless it has the pinned checksum and, if it is HashiCorp's, that checksum is signed.
 */
export async function downloadVerified(
  { file, sha256 }: Archive,
  fingerprint = RELEASE_KEY.fingerprint,
): Promise<Buffer> {
  const cni = /^cni-plugins-.*-(v[\d.]+)\.tgz$/.exec(file)?.[1];
  const [product, version] = file.split("_");
  const release = cni
    ? `https://github.com/containernetworking/plugins/releases/download/${cni}`
    : `https://releases.hashicorp.com/${product}/${version}`;
  if (!cni) {
    const list = `${release}/${product}_${version}_SHA256SUMS`;
    const signed = await downloadSigned(list, fingerprint);
    if (!signed.split("\n").includes(`${sha256}  ${file}`)) {
      throw new UserError(`the pinned checksum of ${file} is not in the signed list ${list}`);
    }
  }
  const content = await download(`${release}/${file}`);
  const actual = createHash("sha256").update(content).digest("hex");
  if (actual === sha256) return content;
  throw new UserError(`${file} has the checksum ${actual} instead of ${sha256}: it was not copied`);
}

async function downloadSigned(url: string, fingerprint: string): Promise<string> {
  // No other command should wait for it to load.
  const { createMessage, readKeys, readSignature, verify } = await import("openpgp");
  const [binary, binarySignature, published] = await Promise.all([
    download(url),
    download(`${url}.sig`),
    download(RELEASE_KEY.url),
  ]);
  try {
    // The file can hold several blocks, such as the same key before and after its renewal.
    const blocks = published.toString().match(/-----BEGIN.*?-----END[^\n]*/gs) ?? [];
    const keys = await Promise.all(blocks.map((armoredKeys) => readKeys({ armoredKeys })));
    let [key, ...copies] = keys.flat().filter((each) => each.getFingerprint() === fingerprint);
    if (!key) throw new Error(`${RELEASE_KEY.url} does not hold this key`);
    for (const copy of copies) key = await key.update(copy);
    await verify({
      message: await createMessage({ binary }),
      signature: await readSignature({ binarySignature }),
      verificationKeys: key.toPublic(),
      expectSigned: true,
      // A renewed key has a self-signature that is younger than the releases which it signed before.
      config: { allowInsecureVerificationWithReformattedKeys: true },
    });
  } catch (cause) {
    const why = (cause as Error).message;
    throw new UserError(`${url} has no valid signature of key ${fingerprint}: ${why}`, { cause });
  }
  return binary.toString();
}

/** `fetch` gives up after five minutes without data. */
async function download(url: string): Promise<Buffer> {
  try {
    const response = await fetch(url);
    if (!response.ok) throw new Error(`HTTP status ${response.status}`);
    return Buffer.from(await response.arrayBuffer());
  } catch (error) {
    const { message, cause } = error as Error;
    const why = cause instanceof Error ? cause.message : message;
    throw new UserError(`can't download ${url}: ${why}`, { cause: error });
  }
}
