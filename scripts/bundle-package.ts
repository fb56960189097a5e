import { dirname, relative, sep } from "node:path";
import { build, type Plugin } from "rolldown";
import manifest from "../package.json" with { type: "json" };

/** Like the chunks, each lies one folder below dist. `keepSourcePaths` relies on that. */
const ENTRIES = ["bin/app", "cli/program", "infra/index"];

/** npm installs these, and docs/contributing/adr/0025-the-package.md says why. zod is installed only for its types. */
const INSTALLED = Object.keys({ ...manifest.dependencies, ...manifest.peerDependencies }).filter(
  (name) => name !== "zod",
);
/** The console imports this only in a checkout. */
const CHECKOUT_ONLY = "rolldown/utils";

/**
 * Bundles the CLI, the CDK app and the constructs into dist. Each dynamic import, and so each command, gets its own chunk.
 * @returns the paths of the bundled modules.
 */
export async function bundlePackage(): Promise<string[]> {
  const { output } = await build({
    input: Object.fromEntries(ENTRIES.map((name) => [name, `${name}.ts`])),
    platform: "node",
    resolve: { mainFields: ["module", "main"] },
    external: [CHECKOUT_ONLY, new RegExp(`^(${INSTALLED.join("|")})(/|$)`)],
    plugins: [keepSourcePaths],
    onLog: (level, log, report) => report(log.code === "UNRESOLVED_IMPORT" ? "error" : level, log),
    output: {
      dir: "dist",
      chunkFileNames: "chunks/[name]-[hash].js",
      // The SDK recognizes errors, and the models recognize commands, by the names of their classes.
      keepNames: true,
      comments: { legal: true, annotation: false, jsdoc: false },
    },
  });
  return output.flatMap((file) => (file.type === "chunk" ? file.moduleIds : []));
}

/** Points a module's `import.meta` at its source's place in dist, so that its relative paths still lead to their files. */
const keepSourcePaths: Plugin = {
  name: "keep-source-paths",
  transform: {
    filter: { id: /\.ts$/, code: "import.meta" },
    handler(code, id) {
      const path = `../${relative(".", id).replaceAll(sep, "/").replace(/\.ts$/, ".js")}`;
      const urlOf = (to: string): string => `new URL(${JSON.stringify(to)}, import.meta.url).href`;
      const moved = code
        .replaceAll("import.meta.url", urlOf(path))
        .replaceAll("import.meta.filename", `__toPath(${urlOf(path)})`)
        .replaceAll("import.meta.dirname", `__toPath(${urlOf(dirname(path))})`);
      return `import { fileURLToPath as __toPath } from "node:url";\n${moved}`;
    },
  },
};
