import { mkdtempSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it } from "vitest";
import { parse } from "yaml";
import { LOCAL_HELP } from "../../cli/commands/local.ts";
import { DEFAULT_LOCAL_CONFIG, LocalConfig } from "../../local/stack/config.ts";
import {
  readRealServers,
  serverConfig,
  tokenServerConfig,
} from "../../local/stack/real-servers.ts";
import { startLocalStack } from "../../local/stack/stack.ts";

const PEM = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";

function pemFile(): string {
  const path = join(mkdtempSync(join(tmpdir(), "drover-test-")), "ca.pem");
  writeFileSync(path, PEM);
  return path;
}

describe("which servers are real", () => {
  const ALL = ["nomad", "consul", "vault"] as const;

  it("none that was not asked for, whatever variables are set", () => {
    const variables = { NOMAD_ADDR: "http://nomad", CONSUL_HTTP_ADDR: "consul", VAULT_ADDR: "x" };
    expect(readRealServers([], variables)).toEqual({});
    expect(Object.keys(readRealServers(["consul"], variables))).toEqual(["consul"]);
  });

  it("those that were asked for, by the variables of their own command lines", () => {
    const ca = pemFile();
    const real = readRealServers(ALL, {
      NOMAD_ADDR: "https://nomad.example.internal:4646",
      NOMAD_REGION: "eu",
      NOMAD_CACERT: ca,
      CONSUL_HTTP_ADDR: "192.0.2.5:8501",
      CONSUL_HTTP_SSL: "true",
      CONSUL_HTTP_TOKEN: "of-consul",
      CONSUL_BIN: "/opt/consul",
      VAULT_ADDR: "http://127.0.0.1:8200",
      VAULT_TOKEN: "of-vault",
      VAULT_NAMESPACE: "team",
    });
    expect(real).toEqual({
      nomad: {
        address: "https://nomad.example.internal:4646",
        token: undefined,
        tls: { ca: PEM },
        region: "eu",
      },
      consul: {
        address: "https://192.0.2.5:8501",
        token: "of-consul",
        tls: undefined,
        agentBinary: "/opt/consul",
      },
      vault: {
        address: "http://127.0.0.1:8200",
        token: "of-vault",
        tls: undefined,
        namespace: "team",
      },
    });
  });
});

describe("the functions' configuration for a server", () => {
  it("holds no secret: the secrets are stored where the functions read them", () => {
    const tls = {
      ca: PEM,
      serverName: "server.dc1.consul",
      certificate: "cert",
      privateKey: "key",
    };
    const server = { address: "https://127.0.0.1:8501", token: "of-consul", tls };
    const secrets = new Map<string, string>();
    expect(tokenServerConfig("consul", server, secrets)).toEqual({
      address: "https://127.0.0.1:8501",
      tokenSecret: "drover/consul-token",
      tls: {
        ca: PEM,
        serverName: "server.dc1.consul",
        clientCertificateSecret: "drover/consul-client-certificate",
      },
    });
    expect(secrets.get("drover/consul-token")).toBe("of-consul");
    const held = JSON.parse(secrets.get("drover/consul-client-certificate") ?? "");
    expect(held).toEqual({ certificate: "cert", privateKey: "key" });
  });

  it("is only the address if the server has neither a token nor TLS", () => {
    const server = { address: "http://127.0.0.1:8200", tls: undefined };
    expect(serverConfig("vault", server, new Map())).toEqual({ address: server.address });
  });
});

const { groups } = DEFAULT_LOCAL_CONFIG;
const token = { name: "token", kind: "vault-token", role: "nomad-server", secret: "token" };

function issues(rotation: Readonly<Record<string, unknown>>): string[] {
  const result = LocalConfig.safeParse({ groups, rotate: { of: [rotation] } });
  return (result.error?.issues ?? []).map(({ path, message }) => `${path.join(".")}: ${message}`);
}

it("the local stack looks at its rotations as often as a deployed one", () => {
  expect(LocalConfig.parse({ groups, rotate: { of: [token] } }).rotate?.lookSeconds).toBe(300);
});

it.each([
  [{ ...token, role: "other" }, "rotate.of.0.role: the local stack's token role is nomad-server"],
  [
    { ...token, kind: "vault-secret-id", role: "other" },
    "rotate.of.0.role: the local stack's AppRole role is backup, at approle",
  ],
  [
    { ...token, kind: "vault-secret-id", role: "backup", mount: "other" },
    "rotate.of.0.role: the local stack's AppRole role is backup, at approle",
  ],
  [
    { name: "key", kind: "nomad-gossip-key", secret: "key" },
    "rotate.of.0.kind: of this kind there is nothing on the local stack, but of vault-token, " +
      "vault-secret-id, vault-barrier-key, consul-token, nomad-token, nomad-root-key",
  ],
])("it refuses what it has nothing to rotate for", (rotation, issue) => {
  expect(issues(rotation)).toEqual([issue]);
});

it("leaves real servers of Nomad and Consul alone", async () => {
  const rotate = { of: [{ name: "jobs", kind: "nomad-token", secret: "jobs" }] };
  const nomad = { address: "http://127.0.0.1:1", token: "x", tls: undefined, region: undefined };
  await expect(
    startLocalStack({ config: LocalConfig.parse({ groups, rotate }), real: { nomad } }),
  ).rejects.toThrow(/^rotate: jobs is a nomad-token, .* not at http:\/\/127\.0\.0\.1:1$/);
});

it("takes the configuration that drover local --help shows", () => {
  const [, example = ""] = /what is rotated:\n\n(.*?)\n\nA failure/s.exec(LOCAL_HELP) ?? [];
  const { rotate } = LocalConfig.parse(parse(example));
  expect(rotate?.of).toMatchObject([{ name: "server-token", graceSeconds: 10 }]);
});
