import { hash } from "node:crypto";
import { globSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { PutObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { afterAll, beforeEach, describe, expect, it, onTestFinished, vi } from "vitest";
import { readCaller } from "../../cli/caller.ts";
import { openClient } from "../../views/sources/aws.ts";
import { readProxy } from "../../views/sources/proxy.ts";
import { runCli, startCliWorld } from "../helpers/cli.ts";
import { startProxy } from "../helpers/proxy.ts";
import { drover } from "./in-process.ts";

const world = await startCliWorld();
const proxy = await startProxy(world.environment.AWS_ENDPOINT_URL);
const root = mkdtempSync(join(tmpdir(), "drover-profile-"));
const BEHIND = { ...world.environment, ...proxy.variables, AWS_MAX_ATTEMPTS: "1" };
beforeEach(() => void proxy.hosts.splice(0));
afterAll(async () => {
  proxy.stop();
  rmSync(root, { recursive: true });
  await world.stop();
});

function stub(variables: object): void {
  for (const [name, value] of Object.entries(variables)) vi.stubEnv(name, value);
}

/** The profile `work` with these lines. The helper of `base` counts how often it would have prompted its user. */
function profile(lines?: string, Expiration?: Date) {
  const HOME = mkdtempSync(join(root, "home-"));
  const keys = JSON.stringify({
    Version: 1,
    AccessKeyId: "local",
    SecretAccessKey: "local",
    Expiration,
  });
  writeFileSync(join(HOME, "helper"), `printf x >>${HOME}/prompts; echo '${keys}'`);
  const helper = `credential_process = sh ${HOME}/helper`;
  writeFileSync(
    join(HOME, "config"),
    `[profile work]\n${lines ?? helper}\n[profile base]\n${helper}\n`,
  );
  const variables = {
    HOME,
    AWS_PROFILE: "work",
    AWS_ACCESS_KEY_ID: undefined,
    AWS_CONFIG_FILE: join(HOME, "config"),
    AWS_SHARED_CREDENTIALS_FILE: join(HOME, "none"),
  };
  return { variables, countPrompts: () => readFileSync(join(HOME, "prompts")).length };
}
const ROLE = "role_arn = arn:aws:iam::123456789012:role/work\nsource_profile = base";

it("one function opens all clients, and one fetches", () => {
  const ways = [
    /new \w*Client\(|\bfetch\(|openAwsClient/,
    // The SDK's aggregated clients, such as CloudWatch, have no suffix.
    /import \{[^}]*\b(\w+)(?<!Command)\b[^}]*\} from "@aws-sdk\/client-.*new \1\(/s,
  ];
  const files = globSync("{cli,views,console/server}/**/*.ts").filter((file) =>
    ways.some((way) => way.test(readFileSync(file, "utf8"))),
  );
  expect(files.sort()).toEqual(["views/sources/aws.ts", "views/sources/proxy.ts"]);
});

describe("behind a proxy", () => {
  it.each([
    ["HTTP_PROXY", {}, 0, true],
    [
      "http_proxy without a scheme",
      { HTTP_PROXY: undefined, http_proxy: new URL(proxy.url).host },
      0,
      true,
    ],
    ["no_proxy", { no_proxy: "example.com, 127.0.0.2" }, 1, false],
    ["NO_PROXY for all", { NO_PROXY: "*" }, 1, false],
    ["drover local", { AWS_ENDPOINT_URL: world.environment.AWS_ENDPOINT_URL }, 0, false],
  ])("status and STS take the way of %s", async (_, variables, expected, isProxied) => {
    const { code, stderr } = await drover(["status"], { ...BEHIND, ...variables });
    expect([code, proxy.hosts.splice(0).length > 0], stderr).toEqual([expected, isProxied]);
    await readCaller().catch(() => undefined);
    expect(proxy.hosts.length > 0).toBe(isProxied);
  });

  it("NO_PROXY covers a domain's hosts, and a SOCKS proxy is a warning", () => {
    const warn = vi.spyOn(process, "emitWarning").mockReturnValue();
    stub({ ...BEHIND, NO_PROXY: "example.com", HTTP_PROXY: "socks5://127.0.0.1:1080" });
    expect(readProxy()).toMatchObject({
      http_proxy: undefined,
      no_proxy: expect.stringContaining(",.example.com"),
    });
    expect(warn).toHaveBeenCalledWith(expect.stringContaining("HTTP_PROXY is ignored"));
  });

  it("Nomad and the machine's own credentials are reached directly", async () => {
    const other = await startProxy(world.environment.AWS_ENDPOINT_URL);
    onTestFinished(other.stop);
    await drover(["nodes"], { ...BEHIND, NOMAD_ADDR: other.blocked });
    await readCaller().catch(() => undefined);
    stub({ ...profile("").variables, AWS_CONTAINER_CREDENTIALS_FULL_URI: other.blocked });
    await expect(readCaller()).rejects.toThrow();
    await expect(fetch(other.blocked)).rejects.toThrow();
    expect(new Set(proxy.hosts)).toEqual(new Set([new URL(proxy.blocked).host]));
  });

  it("a large upload uses the proxy", async () => {
    stub(BEHIND);
    const put = new PutObjectCommand({
      Bucket: "software",
      Key: "nomad",
      Body: Buffer.alloc(3_000_000),
    });
    await openClient(S3Client)
      .send(put)
      .catch(() => undefined);
    expect(proxy.hosts).toHaveLength(1);
  });

  it.each([
    ["STS", ROLE],
    [
      "SSO",
      "sso_start_url = start\nsso_region = eu-central-1\nsso_account_id = 123456789012\nsso_role_name = work",
    ],
  ])("a profile's own call to %s uses the proxy", async (_, lines) => {
    const { variables } = profile(lines);
    const cache = join(variables.HOME, ".aws/sso/cache");
    mkdirSync(cache, { recursive: true });
    writeFileSync(
      join(cache, `${hash("sha1", "start")}.json`),
      '{ "accessToken": "a", "expiresAt": "2999-01-01" }',
    );
    stub({ ...BEHIND, ...variables });
    await openClient(S3Client)
      .config.credentials()
      .catch(() => undefined);
    expect(proxy.hosts).toHaveLength(1);
  });

  it("a refused tunnel is explained without the password", async () => {
    const { stderr } = await drover(["runs"], {
      ...BEHIND,
      AWS_ENDPOINT_URL: proxy.blocked.replace("http", "https"),
      HTTPS_PROXY: proxy.url.replace("//", "//me:hunter2@"),
    });
    expect(stderr).toMatch(/check HTTPS_PROXY.*407/);
    expect(stderr).not.toContain("hunter2");
  });
});

describe("credentials", () => {
  it("are fetched once for the whole doctor", async () => {
    const { variables, countPrompts } = profile();
    const args = ["doctor", "--config", "examples/small.yaml", "--profile", "work"];
    await runCli(args, { ...world.environment, ...variables });
    expect(countPrompts()).toBe(1);
  });

  it("are renewed in a long run", async () => {
    const { variables, countPrompts } = profile(undefined, new Date(Date.now() + 3_600_000));
    stub({ ...world.environment, ...variables });
    const { credentials } = openClient(S3Client).config;
    await Promise.all([credentials(), openClient(S3Client).config.credentials()]);
    expect(countPrompts()).toBe(1);
    vi.spyOn(Date, "now").mockReturnValue(Date.now() + 3_400_000);
    await credentials();
    await expect.poll(countPrompts).toBe(2);
  });

  // Each command has its own process, since the SDK leaves the source profile's helper running.
  it.each([
    ["status", "works"],
    ["status", "fails"],
    ["plan examples/small.yaml", "works"],
  ])("of a profile with MFA name a way on in %s, if its source %s", async (command, source) => {
    const { variables } = profile(`${ROLE}\nmfa_serial = arn:aws:iam::123456789012:mfa/me`);
    if (source === "fails") rmSync(join(variables.HOME, "helper"));
    const { stderr } = await runCli(command.split(" "), { ...world.environment, ...variables });
    expect(stderr).toContain("aws configure export-credentials --profile work");
    expect(stderr).not.toContain("node_modules");
  });
});
