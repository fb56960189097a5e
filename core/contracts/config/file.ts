import { dirname, resolve } from "node:path";
import { triggerErrors } from "../events/runbooks.ts";
import { readTextFile } from "../util/text-file.ts";
import { Config, ConfigError, parseConfig, parseWritten } from "./index.ts";
import { checkYaml } from "./locate.ts";
import { mistakesIn } from "./mistakes.ts";
import type { Setup } from "./setup.ts";
import { respell, sectionsWith } from "./spellings.ts";

/** The sections that can name a CA certificate. */
const SERVERS = ["nomad", "consul", "vault"] as const;

/**
 * Reads a configuration file in YAML or JSON, and inlines the files that `tls.caFile` and `setup.scriptFile` name (relative to the file).
 * @throws {ConfigError} when a file can't be read or a field is wrong.
 */
export function readConfigFile(path: string): Config {
  const text = readText(path, "configuration file");
  return checkYaml(text, path, (written) => checkWritten(written, path, dirname(path)));
}

/**
 * Reads a file that an earlier release may have deployed. Skips the checks that apply only to a new deployment.
 * @throws {ConfigError} like `readConfigFile`.
 */
export function readEarlierConfigFile(path: string): Config {
  const text = readText(path, "configuration file");
  return checkYaml(text, path, (written) =>
    inlineFiles(parseWithHints(written, path), path, dirname(path)),
  );
}

/**
 * Validates a configuration as the user wrote it.
 * @param from the source's name in error messages.
 * @param folder the base directory of the files that it names.
 */
export function checkWritten(written: unknown, from: string, folder: string): Config {
  const config = parseWithHints(written, from);
  const errors = triggerErrors(config.runbooks?.on ?? []).map((each) => `runbooks.on: ${each}`);
  errors.push(...mistakesIn(config));
  if (errors.length > 0) throw new ConfigError(`${from} can't be used:\n  ${errors.join("\n  ")}`);
  return inlineFiles(config, from, folder);
}

function inlineFiles(config: Config, from: string, folder: string): Config {
  const read = SERVERS.map((name) => [name, inlineCaFile(config[name], name, folder)] as const);
  const of = config.rotate?.of.map((each) =>
    "server" in each
      ? { ...each, server: inlineCaFile(each.server, `rotate.of (${each.name}).server`, folder) }
      : each,
  );
  const rotate = of && { rotate: { ...config.rotate, of } };
  const cluster = config.cluster && {
    cluster: {
      ...config.cluster,
      servers: inlineScript(config.cluster.servers, "servers", folder),
      pools: config.cluster.pools.map((pool) => inlineScript(pool, `pools.${pool.name}`, folder)),
    },
  };
  return parseConfig({ ...config, ...Object.fromEntries(read), ...rotate, ...cluster }, from);
}

/** If an unknown field belongs in another section, the error names that section. */
function parseWithHints(written: unknown, from: string): Config {
  try {
    return parseWritten(respell(written, Config), from);
  } catch (cause) {
    if (!(cause instanceof ConfigError)) throw cause;
    const unavailable = Object.hasOwn(Object(written), "cluster")
      ? /^(groups|nomad|consul|vault|introduction)\b/
      : /^cluster\b/;
    const message = cause.message.replace(
      /(there is no field "(\w+)"): check the spelling/g,
      (whole, start: string, field: string) => {
        const sections = sectionsWith(field, Config).filter((path) => !unavailable.test(path));
        if (sections.length === 0 || sections.length > 3) return whole;
        const places = sections.map(
          (path) => path.replace(/(.*)\[\]$/, "an entry of $1") || "the top level",
        );
        return `${start} here: it belongs in ${places.join(" or ")}`;
      },
    );
    throw new ConfigError(message, { cause: cause.cause });
  }
}

function inlineCaFile(server: Config["nomad" | "consul" | "vault"], name: string, folder: string) {
  if (!server?.tls?.caFile) return server;
  const { caFile, ...rest } = server.tls;
  const ca = readText(resolve(folder, caFile), `${name}.tls.caFile`);
  return { ...server, tls: { ...rest, ca } };
}

function inlineScript(
  machines: { readonly setup?: Setup | undefined },
  path: string,
  folder: string,
): object {
  if (!machines.setup?.scriptFile) return machines;
  const { scriptFile, ...rest } = machines.setup;
  const script = readText(resolve(folder, scriptFile), `cluster.${path}.setup.scriptFile`);
  return { ...machines, setup: { ...rest, script } };
}

function readText(path: string, what: string): string {
  try {
    return readTextFile(path);
  } catch (cause) {
    throw new ConfigError(`${what}: ${(cause as Error).message}`, { cause });
  }
}
