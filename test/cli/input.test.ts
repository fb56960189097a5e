import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import fc from "fast-check";
import { afterAll, describe, expect, it } from "vitest";
import { stringify } from "yaml";
import { eventToPut, readEvent } from "../../cli/commands/put-event.ts";
import { readPastTime, readTokenFile } from "../../cli/input.ts";
import { formatTime } from "../../cli/output.ts";
import { readConfigFile } from "../../lambdas/contracts/config/file.ts";
import { addressWarnings } from "../../lambdas/contracts/config/mistakes.ts";
import { decodeText, parseYaml, readTextFile } from "../../lambdas/contracts/text-file.ts";
import { secondsOf } from "../../lambdas/contracts/time.ts";

const TOKEN = "00000000-1111-4222-8333-444444444444";
const sample = (name) => join(import.meta.dirname, "../fixtures/input", name);
const holds = (...property) => fc.assert(fc.property(...property), { seed: 1, numRuns: 300 });
const folder = mkdtempSync(join(tmpdir(), "drover-input-"));
afterAll(() => rmSync(folder, { recursive: true }));
function saved(text) {
  writeFileSync(join(folder, "file"), text);
  return join(folder, "file");
}

describe("a token file", () => {
  it.each(["whole-output.txt", "json-output.json", "export.txt", "quoted.txt", "utf16.txt"])(
    "gives the bare token: %s",
    (name) => {
      expect(readTokenFile(sample(`token-${name}`))).toBe(TOKEN);
    },
  );
  it("may hold what the secret holds", () => {
    expect(readTokenFile(saved(`{"token": "${TOKEN}"}`))).toBe(TOKEN);
  });
  it("gives its token whatever stands around it", () => {
    const forms = [
      (t) => t,
      (t) => `"${t}"`,
      (t) => `export NOMAD_TOKEN='${t}'`,
      (t) => `Name = a\nSecret ID    = ${t}`,
    ];
    const blank = fc.constantFrom("", " ", "\n", "\r\n\r\n", "\n# a comment\n");
    holds(fc.uuid(), fc.constantFrom(...forms), blank, blank, (token, form, before, after) => {
      expect(readTokenFile(saved(`${before}${form(token)}${after}`))).toBe(token);
    });
  });
  it("must not be empty", () => {
    expect(() => readTokenFile(sample("token-empty.txt"))).toThrow("is empty");
  });
  it.each([`${TOKEN}\n${TOKEN}`, `Accessor ID = ${TOKEN}`, "Error creating token: 403", "{}"])(
    "is refused without being quoted: %s",
    (text) => {
      expect(() => readTokenFile(saved(text))).toThrow(/^\S+ must hold one token\D+$/);
    },
  );
});

describe("a configuration", () => {
  const hooks = { terminateHooks: ["drover-terminate"] };
  it.each([
    ["merge-key", { groups: [hooks, { name: "batch", ...hooks }] }],
    ["x-anchor", { groups: [{ drain: { timeoutSeconds: 600 } }] }],
    ["min-max", { cluster: { pools: [{ minSize: 1, maxSize: 3 }] } }],
    ["bool-no", { groups: [{ heal: { enabled: false } }] }],
    ["duration-in-config", { groups: [{ drain: { timeoutSeconds: 900 } }] }],
    ["config-utf16", { name: "drover" }],
  ])("is read: %s", (name, expected) => {
    expect(readConfigFile(sample(`${name}.yaml`))).toMatchObject(expected);
  });
  it.each([
    ["zone-of-other-region", "eu-central-1a is not in us-east-1"],
    ["token-as-secret-name", /nomad.tokenSecret: is a token\D+$/],
  ])("is refused: %s", (name, message) => {
    expect(() => readConfigFile(sample(`${name}.yaml`))).toThrow(message);
  });
  it.each([
    ["address-localhost", [/can't reach 127.0.0.1/]],
    ["address-ui", [/path \/ui\/jobs/]],
    ["address-v1", [/path \/v1/]],
    ["bool-no", []],
  ])("gets its warnings: %s", (name, warnings) => {
    expect(addressWarnings(readConfigFile(sample(`${name}.yaml`)))).toEqual(
      warnings.map((each) => expect.stringMatching(each)),
    );
  });

  const pool = readFileSync(sample("min-max.yaml"), "utf8");
  it("keeps the user's own texts and keys", () => {
    const functions = { environment: { "x-flag": "no", waitSeconds: "15m" } };
    const text = `${pool.replace("name: small", "name: no")}${stringify({ functions })}`;
    expect(readConfigFile(saved(text))).toMatchObject({ name: "no", functions });
  });
  it.each([
    ["least: 2\n      minSize: 1", "least: is another name for minSize"],
    ["min: 1\n      drain: {timeoutSeconds: 90.5s}", "must be a whole number"],
    ["min: one", /minSize: must be a number$/],
  ])("is not guessed at: %s", (written, message) => {
    expect(() => readConfigFile(saved(pool.replace("min: 1", written)))).toThrow(message);
  });
});

describe("an event", () => {
  const put = (name) =>
    eventToPut(readEvent(sample(name)), name, { set: [], check: true }, new Date());
  it("may begin with a byte order mark", () => {
    expect(put("event-bom.json")).toMatchObject({ "detail-type": "Drain Nodes" });
  });
  it.each([
    ["event-type-typo.json", 'no runbook "Drain Node"'],
    ["event-field-typo.json", 'no field "node"'],
  ])("is refused: %s", (name, message) => {
    expect(() => put(name)).toThrow(message);
  });
});

describe("a text file", () => {
  it("is the same text in every encoding, with any line ends", () => {
    const encodings = [
      (text) => Buffer.from(text),
      (text) => Buffer.from(text, "utf16le"),
      (text) => Buffer.from(text, "utf16le").swap16(),
    ];
    const choices = [encodings, ["", "\ufeff"], ["\n", "\r\n", "\r"]].map((all) =>
      fc.constantFrom(...all),
    );
    holds(fc.array(fc.string({ unit: "grapheme" })), ...choices, (lines, encode, mark, end) => {
      expect(decodeText(encode(`${mark}#${lines.join(end)}`), "file")).toBe(`#${lines.join("\n")}`);
    });
  });
  it("gives a value or a message with its name, whatever is in it", () => {
    holds(fc.string({ unit: fc.constantFrom(..."[]{}:,-?&*<|'\"a \n\t\0") }), (text) => {
      try {
        parseYaml(decodeText(Buffer.from(text), "file"), "file");
      } catch (error) {
        expect(String(error)).toMatch(/^ConfigError: file /);
      }
    });
  });
  it.each([
    ["size", "#".repeat(300_000), "larger than 256 KB"],
    ["brackets", "[".repeat(200_000), "more than 32 levels"],
    ["lists", "- ".repeat(15_000), "more than 32 levels"],
    ["complex keys", "? ".repeat(9_000), "more than 32 levels"],
    ["stray words", '"a" '.repeat(60_000), "more than 10000 values"],
    ["anchors", "&a ".repeat(80_000), "more than 10000 values"],
    ["an alias in itself", "&a [*a]", "more than 32 levels"],
    [
      "keys",
      Array.from({ length: 25_000 }, (_, n) => `${n}:\n`).join(""),
      "more than 10000 values",
    ],
  ])("is refused beyond the limits: %s", (_, text, message) => {
    expect(() => parseYaml(readTextFile(saved(text)), "file")).toThrow(message);
  });
});

it.each([
  ["a: 1\nb:\n  c: 1\n  c: 2", "must be unique at line 4, column 3"],
  ["a: 1\n---\nb: 2", "second document begins at line 2"],
])("YAML is refused with the place of its mistake: %j", (text, message) => {
  expect(() => parseYaml(text, "file")).toThrow(message);
});

describe("a duration", () => {
  it.each([
    ["1h30m", 5_400],
    ["1.5h", 5_400],
    ["2h0m0s", 7_200],
    ["1.1h", 3_960],
    ["500ms", 0.5],
    ["7d", 604_800],
  ])("%s is %d s", (text, seconds) => {
    expect(secondsOf(text)).toBe(seconds);
  });
  it.each(["", "90", "1M", "2 hours", "-1h", "1,5h", "1h30", "h"])("is not %j", (text) => {
    expect(secondsOf(text)).toBeNaN();
  });
  it("is read as Nomad prints it", () => {
    holds(fc.nat(10_000_000), (seconds) => {
      const text = `${Math.floor(seconds / 3_600)}h${Math.floor(seconds / 60) % 60}m${seconds % 60}s`;
      expect(secondsOf(text)).toBe(seconds);
    });
  });
});

describe("a time", () => {
  const now = new Date("2026-12-25T12:00Z");
  it.each([
    ["2026-12-24", "2026-12-24T00:00Z"],
    ["2026-03-01 14:30", "2026-03-01T14:30Z"],
    ["2026-03-01T14:30:00+01:00", "2026-03-01T13:30Z"],
    ["1h30m", "2026-12-25T10:30Z"],
  ])("%s is %s", (text, expected) => {
    expect(readPastTime("--at", text, now)).toEqual(new Date(expected));
  });
  it.each([
    ["2026-02-30 14:30", "no such date"],
    ["2026-12-26", "in the future"],
    ["01/02/2026", "must be a duration"],
  ])("%s is refused", (text, message) => {
    expect(() => readPastTime("--at", text, now)).toThrow(message);
  });
  it("is read in both forms that Drover prints", () => {
    holds(fc.nat(now.getTime() / 1_000), (seconds) => {
      const at = new Date(seconds * 1_000);
      for (const text of [formatTime(at), at.toISOString()])
        expect(readPastTime("--at", text, now)).toEqual(at);
    });
  });
});
