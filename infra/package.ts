import {
  mkdirSync,
  mkdtempDisposableSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import {
  App,
  CfnParameter,
  type DockerImageAssetLocation,
  type FileAssetLocation,
  type FileAssetSource,
  type ISynthesisSession,
  type Stack,
  StackSynthesizer,
} from "aws-cdk-lib";
import { zipSync } from "fflate";
import cdk from "../cdk.json" with { type: "json" };
import { CONFIG_FILE_NAME } from "../core/contracts/config/deployed.ts";
import type { Config } from "../core/contracts/config/index.ts";
import { type BuildOptions, buildApp } from "./build-app.ts";

/** `<function>-<hash of its content>.zip` */
const CODE_FILE = /^[a-z-]+-[0-9a-f]{16}\.zip$/;

/**
 * Writes what CloudFormation needs to create the stack without the CDK: the template and the functions' code. The
 * configuration is written beside them for whatever deploys them. The same input gives the same bytes, and code that
 * changed gets another name, so nothing is deployed again without a reason.
 * @param folder is created if it is missing. Code of an earlier package is removed from it.
 * @returns the size of each file in bytes, by its name.
 */
export function writePackage(
  config: Config,
  folder: string,
  options?: BuildOptions,
): ReadonlyMap<string, number> {
  using outdir = mkdtempDisposableSync(join(tmpdir(), "drover-package-"));
  const synthesizer = new PackageSynthesizer();
  const app = new App({
    context: cdk.context,
    outdir: outdir.path,
    analyticsReporting: false,
    defaultStackSynthesizer: synthesizer,
  });
  // A package needs no bootstrap stack.
  const { artifactId } = buildApp(app, { ...config, bootstrapQualifier: undefined }, options);
  const { template } = app.synth().getStackArtifact(artifactId);
  const files = new Map<string, string | Uint8Array>([
    ["template.json", `${JSON.stringify(template, null, 1)}\n`],
    [CONFIG_FILE_NAME, `${JSON.stringify(config, null, 2)}\n`],
  ]);
  for (const [name, source] of synthesizer.code) files.set(name, zip(join(outdir.path, source)));
  mkdirSync(folder, { recursive: true });
  for (const name of readdirSync(folder)) if (CODE_FILE.test(name)) rmSync(join(folder, name));
  for (const [name, content] of files) writeFileSync(join(folder, name), content);
  return new Map([...files].map(([name, content]) => [name, Buffer.byteLength(content)]));
}

/** Has CloudFormation take the functions' code from the user's bucket, not from that of the CDK's bootstrap stack. */
class PackageSynthesizer extends StackSynthesizer {
  /** The folder of each zip in the bucket, relative to the cloud assembly. */
  readonly code = new Map<string, string>();
  #bucket = "";

  /** The app has a single stack. */
  reusableBind(stack: Stack): this {
    this.bind(stack);
    const description = "The S3 bucket, in the stack's Region, with the code of the functions";
    this.#bucket = new CfnParameter(stack, "AssetsBucket", { description }).valueAsString;
    return this;
  }

  override addFileAsset({ displayName, sourceHash, fileName }: FileAssetSource): FileAssetLocation {
    if (!displayName || !fileName) throw new Error("only the code of functions can be packaged");
    const objectKey = `${displayName}-${sourceHash.slice(0, 16)}.zip`;
    this.code.set(objectKey, fileName);
    const bucketName = this.#bucket;
    const s3ObjectUrl = `s3://${bucketName}/${objectKey}`;
    return { bucketName, objectKey, s3ObjectUrl, httpUrl: s3ObjectUrl };
  }

  override addDockerImageAsset(): DockerImageAssetLocation {
    throw new Error("only the code of functions can be packaged");
  }

  override synthesize(session: ISynthesisSession): void {
    this.synthesizeTemplate(session);
    this.emitArtifact(session);
  }
}

/** The same for every file: a zip that differs would be uploaded again. Lambda has to be able to read them. */
const ATTRIBUTES = { mtime: new Date(1980, 0, 1), os: 3, attrs: 0o100644 << 16 };

function zip(folder: string): Uint8Array {
  const files = readdirSync(folder, { recursive: true, encoding: "utf8" })
    .filter((name) => statSync(join(folder, name)).isFile())
    .sort();
  const contents = files.map((name) => [name, readFileSync(join(folder, name))] as const);
  return zipSync(Object.fromEntries(contents), { level: 6, ...ATTRIBUTES });
}
