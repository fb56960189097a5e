// Bundles a module as one minified ES module with a source map: node scripts/bundle.ts ENTRY FOLDER.
// It is a program because Rolldown is asynchronous, and constructs can't wait. Rolldown, unlike esbuild, drops the
// schemas of SDK calls that nobody makes: 500 KB of EC2's, which would lengthen every cold start.
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { build } from "rolldown";

const ROOT = resolve(import.meta.dirname, "..");
const [entry = "", folder = ""] = process.argv.slice(2);

const { output } = await build({
  cwd: ROOT,
  input: resolve(ROOT, entry),
  platform: "node",
  resolve: { mainFields: ["module", "main"] },
  // Otherwise a module that is missing would be left for Lambda to find.
  onLog: (level, log, report) => report(log.code === "UNRESOLVED_IMPORT" ? "error" : level, log),
  write: false,
  output: {
    // The source map names files relative to this, so it is the same in every checkout.
    file: join(ROOT, "index.mjs"),
    codeSplitting: false,
    minify: true,
    comments: { legal: true, annotation: false, jsdoc: false },
    sourcemap: true,
    sourcemapExcludeSources: true,
  },
});
for (const file of output)
  writeFileSync(join(folder, file.fileName), file.type === "chunk" ? file.code : file.source);
