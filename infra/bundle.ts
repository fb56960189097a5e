import { cp, mkdir, readFile, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { type BuildOptions, build, type Metafile, type Plugin } from "esbuild";
import type { Config } from "../lambdas/contracts/config/index.ts";
import { withSoftware } from "./machines/software.ts";

/** The file a function reads its configuration from, beside its code. */
export const CONFIG_FILE_NAME = "drover.json";
/** The bundled module; Lambda calls its export `handler`. */
const BUNDLE_FILE_NAME = "index.mjs";

const REPOSITORY = resolve(import.meta.dirname, "..");
/** For CommonJS dependencies that `require` a built-in module, which an ES module can't. */
const REQUIRE_BANNER =
  'import{createRequire as __createRequire}from"node:module";const require=__createRequire(import.meta.url);';

/**
 * Bundles a function's entry module into an empty `outDir` as one minified ES module. The same
 * input gives the same bytes wherever the repository lies, so the asset's hash is stable.
 * @param entry path of the module, absolute or relative to the repository.
 * @param options.config is written to `drover.json` beside the code. @default no configuration file
 * @param options.files of the repository, which are copied to the same path in `outDir`.
 * @returns the size of the module in bytes and what esbuild says went into it.
 * @throws esbuild's `BuildFailure` when a module can't be found or read.
 */
export async function bundle(
  entry: string,
  outDir: string,
  options: { readonly config?: Config; readonly files?: readonly string[] } = {},
): Promise<{ readonly bytes: number; readonly metafile: Metafile }> {
  await rm(outDir, { recursive: true, force: true });
  await mkdir(outDir, { recursive: true });
  const outfile = resolve(outDir, BUNDLE_FILE_NAME);
  const metafile = await buildModule(entry, outfile);
  if (options.config) {
    await writeFile(
      join(outDir, CONFIG_FILE_NAME),
      `${JSON.stringify(withSoftware(options.config), null, 2)}\n`,
    );
  }
  for (const path of options.files ?? []) {
    await cp(join(REPOSITORY, path), join(outDir, path), { recursive: true });
  }
  const output = outputOf(metafile);
  return { bytes: output.bytes, metafile };
}

async function buildModule(entry: string, outfile: string) {
  const options = {
    absWorkingDir: REPOSITORY,
    entryPoints: [resolve(REPOSITORY, entry)],
    outfile,
    bundle: true,
    minify: true,
    platform: "node",
    format: "esm",
    target: "node24",
    mainFields: ["module", "main"],
    plugins: PLUGINS,
    metafile: true,
    logLevel: "silent",
  } as const satisfies BuildOptions;
  const { metafile } = await build(options);
  if (!outputOf(metafile).imports.some(({ kind }) => kind === "require-call")) return metafile;
  return (await build({ ...options, banner: { js: REQUIRE_BANNER } })).metafile;
}

function outputOf(metafile: Metafile): Metafile["outputs"][string] {
  const output = Object.values(metafile.outputs).find(({ entryPoint }) => entryPoint);
  if (!output) throw new Error("esbuild wrote no module");
  return output;
}

/** A plugin that edits some files while they are bundled. */
function editing(name: string, filter: RegExp, edit: (source: string) => string): Plugin {
  return {
    name,
    setup(build) {
      build.onLoad({ filter }, async ({ path }) => ({
        contents: edit(await readFile(path, "utf8")),
        loader: "default",
      }));
    },
  };
}

/** Leaves out the descriptions of fields, which are for people: 16 KB. */
const withoutDescriptions = editing(
  "without-descriptions",
  /lambdas[\\/]contracts[\\/].+\.ts$/,
  (source) => source.replace(/\.describe\(\s*(["'`])(?:\\.|(?!\1).)*\1,?\s*\)/gs, ""),
);

/** Keeps only the version of an SDK client's package.json. */
const versionOnly = editing(
  "version-only",
  /@aws-sdk[\\/]client-[^\\/]+[\\/]package\.json$/,
  (source) => JSON.stringify({ version: JSON.parse(source).version }),
);

/** Leaves out the reading of event streams, which no function uses. */
const withoutEventStreams = editing(
  "without-event-streams",
  /@smithy[\\/]core[\\/]dist-es[\\/]submodules[\\/]event-streams[\\/]index\.js$/,
  () => `
    const refuse = () => {
      throw new Error("event streams are not in the bundle");
    };
    export const resolveEventStreamSerdeConfig = (config) => config;
    export { refuse as EventStreamSerde, refuse as eventStreamSerdeProvider };`,
);

/** Leaves out signatures for several Regions (SigV4a), which only global endpoints of EventBridge and S3 need. */
const oneRegionOnly = editing(
  "one-region-only",
  /@aws-sdk[\\/]signature-v4-multi-region[\\/]dist-es[\\/]index\.js$/,
  () => `
    import { SignatureV4 } from "@smithy/signature-v4";
    // Only for directory buckets.
    export class SignatureV4SignWithCredentials {}
    export class SignatureV4MultiRegion extends SignatureV4 {
      static sigv4aDependency = () => "none";
    }`,
);

/**
 * Leaves out how zod writes JSON schemas, which no function uses. The exports stay, but fail when they are called. zod
 * calls those named `create…` when a schema is made, so they return such a function instead.
 */
const withoutJsonSchemas = editing(
  "without-json-schemas",
  /zod[\\/]v4[\\/]core[\\/](to-json-schema|json-schema-processors)\.js$/,
  (source) => {
    const names = [...source.matchAll(/^export (?:const|function) (\w+)/gm)].map(
      ([, name = ""]) => name,
    );
    const exported = names.map(
      (name) => `${name.startsWith("create") ? "create" : "refuse"} as ${name}`,
    );
    return `
      const refuse = () => {
        throw new Error("JSON schemas are not in the bundle");
      };
      const create = () => refuse;
      export { ${exported.join(", ")}, refuse as process };`;
  },
);

/**
 * Lets esbuild drop the schemas of SDK calls that nobody makes. Each schema is an object literal with computed keys
 * (`[_hE]: 404`), which esbuild keeps since computing a key might have a side effect. The keys are constant strings of
 * the same file, so they are put in place: `client-ec2` shrinks from 842 KB to 318 KB.
 *
 * It also drops the classes of a service's errors, 60 KB for Systems Manager. Such an error then has the service's base
 * class and the same name, and Drover only uses the name.
 */
export const treeShakableSchemas = editing(
  "tree-shakable-schemas",
  /@aws-sdk[\\/]client-[^\\/]+[\\/]dist-es[\\/]schemas[\\/]schemas_0\.js$/,
  (source) => {
    const constants = source.matchAll(/^const (_\w+) = ("[^"\\]*");$/gm);
    const literals = new Map([...constants].map(([, name, literal]) => [name, literal]));
    return source
      .replace(/\[(_\w+)\]:/g, (key, name: string) =>
        literals.has(name) ? `${literals.get(name)}:` : key,
      )
      .replace(/^n0_registry\.registerError\(.*\);$/gm, "");
  },
);

/**
 * Leaves out the sources of credentials that a Lambda function never has: profiles, SSO, processes, web identity. They
 * bring whole clients for STS and SSO, some 80 KB. The SDK then continues as if they had found nothing.
 */
const lambdaCredentialsOnly: Plugin = {
  name: "lambda-credentials-only",
  setup(build) {
    const namespace = "credentials-from-elsewhere";
    const filter = /^@aws-sdk\/credential-provider-(ini|login|process|sso|web-identity)$/;
    const contents = `
      const skip = () => async () => {
        throw Object.assign(new Error("this source of credentials is not in the bundle"), {
          tryNextLink: true,
        });
      };
      export {
        skip as fromIni,
        skip as fromLoginCredentials,
        skip as fromProcess,
        skip as fromSSO,
        skip as fromTokenFile,
      };`;
    build.onResolve({ filter }, ({ path }) => ({ path, namespace }));
    build.onLoad({ filter: /.*/, namespace }, () => ({ contents }));
  },
};

const PLUGINS = [
  withoutDescriptions,
  versionOnly,
  withoutEventStreams,
  oneRegionOnly,
  withoutJsonSchemas,
  treeShakableSchemas,
  lambdaCredentialsOnly,
];
