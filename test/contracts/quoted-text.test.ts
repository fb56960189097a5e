import { expect, it } from "vitest";
import { bootFailureIn } from "../../core/contracts/util/boot-log.ts";
import { oneLine, plain, quote, redact } from "../../core/contracts/util/text.ts";

const PREFIXES = ["", "[   21.500000] cloud-init[812]: ", "<13>Jan  5 10:00:00 user-data: "];

it.each([
  ["+ docker login -u deploy -p Hunter2 registry.test", "+ docker [redacted]"],
  ["++ /usr/bin/mysql -pHunter2", "++ /usr/bin/mysql [redacted]"],
  ["+ DB=Hunter2", "+ DB=[redacted]"],
  ["+ keys[0]+=Hunter2", "+ keys[0]+=[redacted]"],
  ["+ '[' Hunter2 = '' ']'", "+ '[' [redacted]"],
  ["+ PASSWORD='one\nHunter2'", "+ PASSWORD=[redacted]"],
  ["+ echo 'it'\\''s\nHunter2'", "+ echo [redacted]"],
  ["+ echo can't", "+ echo [redacted]"],
  ["+ reboot", "+ reboot"],
])("a trace keeps only the first name of %j", (line, kept) => {
  for (const prefix of PREFIXES) {
    const next = "\ncurl: (6) can't resolve the host";
    expect(quote(prefix + line + next, 500)).toBe(prefix + kept + next);
  }
});

it.each([
  "1 + 2 replicas of g++ failed",
  "version 1.11.2+ent is not installed",
  "ci-info: +++++++Net device info+++++++",
  "systemd 252 running in system mode (+PAM +AUDIT)",
  "is https://files.test/nomad.zip there? no",
  "did you mean https://files.test/nomad.zip?",
])("%j is quoted as it is", (text) => {
  expect([quote(text, 500), oneLine(text, 500)]).toEqual([text, text]);
});

it.each([
  ['failed to download artifact "URL": bad response code: 403'],
  ["GET URL: 403 Forbidden"],
  ["no answer (URL), twice"],
])("%j loses only its URL's query", (text) => {
  const url = `https://files.test/${"folder-a/".repeat(50)}app.zip?`;
  const signed = text.replace("URL", `${url}sv=2024&sig=Hunter2%3D`);
  const expected = text.replace("URL", `${url}[redacted]`);
  expect([quote(signed, 900), oneLine(signed, 900)]).toEqual([expected, expected]);
  expect(oneLine(expected, 900)).toBe(expected);
});

it("a link in an operator's reason keeps its query", () => {
  const reason = "see https://tickets.test/show?id=7";
  expect(redact(reason)).toBe(reason);
});

it("the cause of a failed boot is the command's error, and not its trace", () => {
  const output = [
    "curl: (22) The requested URL returned error: 403",
    "+ logger --tag failed Hunter2",
    "cc_scripts_user.py[WARNING]: Failed to run module scripts-user",
  ].map((line) => `cloud-init[812]: ${line}`);
  expect(bootFailureIn(output.join("\n"))).toContain("returned error: 403");
});

it.each(["://", "://a?.", "+", ": + ", "+ a '", "\n+ a "])("a megabyte of %j is quoted", (part) => {
  expect(quote(part.repeat(1e6 / part.length), 100).length).toBeLessThan(102);
});

it.each([
  ["\u001b[1mbold\u001b(B\u001b[m", "bold"],
  ["10%\r\u001b[K50%\r\r100%\r\n", "10% 50% 100%\n"],
  ["می\u200cخواهم 👩\u200d💻", "می\u200cخواهم 👩\u200d💻"],
  ["ad\u200dmin\u200c é\u200d\u202eé", "admin éé"],
])("the plain text of %j is %j", (text, shown) => {
  expect(plain(text)).toBe(shown);
});
