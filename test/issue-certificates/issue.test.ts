import { X509Certificate } from "node:crypto";
import { AsnConvert } from "@peculiar/asn1-schema";
import { BasicConstraints, Certificate, id_ce_basicConstraints } from "@peculiar/asn1-x509";
import { beforeEach, describe, expect, it, vi } from "vitest";
import { readCa } from "../../core/clients/aws/ca.ts";
import { InstanceId } from "../../core/contracts/ids.ts";
import { METRICS } from "../../core/contracts/names.ts";
import { caParameter } from "../../core/contracts/stored/certificates.ts";
import { inProcessClients } from "../../local/aws/clients.ts";
import { AwsError } from "../../local/aws/context.ts";
import { Certificates, DEPLOYMENT, newKeys, otherCa, PATHS } from "../helpers/certificates.ts";

const DAY = 86_400;
let world: Certificates;
beforeEach(() => {
  world = new Certificates();
});

const newKey = (curve?: string) => newKeys(curve).publicKey.export({ type: "spki", format: "pem" });

const session = (name: string) => `arn:aws:sts::${DEPLOYMENT.account}:assumed-role/${name}`;

/** @param by @default the instance itself */
function write(id: string, request: unknown, by?: string): string {
  const [name, value] = [`${PATHS.requests}/${id}`, JSON.stringify(request)];
  if (by) world.aws.parameters.put({ name, value, overwrite: true, by });
  else world.aws.roleOf(id).overwrite(name, value);
  return name;
}

function issuedTo(id: string): X509Certificate | undefined {
  const parameter = world.aws.parameters.find(`${PATHS.issued}/${id}`);
  return parameter && new X509Certificate(JSON.parse(parameter.value).certificate);
}

async function ask(id: string, more: object = {}, by?: string) {
  await world.changed(write(id, { publicKey: newKey(), ...more }, by));
  return issuedTo(id);
}

/** Expects that an instance has a certificate of the cluster's CA for this key. */
function expectIssued(id: string, publicKey: string | Buffer): void {
  const certificate = issuedTo(id);
  expect(certificate?.publicKey.export({ type: "spki", format: "pem" })).toBe(publicKey);
  expect(certificate?.verify(new X509Certificate(world.ca).publicKey)).toBe(true);
}

async function alarmsAfter(days: number) {
  await world.clock.advance(days * DAY);
  world.counted.clear();
  await world.check();
  return [METRICS.certificateExpiring, METRICS.caExpiring].filter((name) =>
    world.counted.has(name),
  );
}

describe("names", () => {
  const CLIENT = "DNS:client.global.nomad, DNS:client.eu-central-1.consul, DNS:localhost";

  it("a server gets those of servers", async () => {
    const certificate = await ask(await world.launch("test-servers", "10.0.0.7"));
    expect(certificate?.subjectAltName).toBe(
      "DNS:servers.test.internal, DNS:server.global.nomad, DNS:server.eu-central-1.consul, DNS:localhost, IP Address:10.0.0.7, IP Address:127.0.0.1",
    );
  });

  it("a client gets those of clients, whoever it claims to be, and can't sign", async () => {
    const server = await world.launch("test-servers");
    const claims = {
      id: server,
      instance: { group: "test-servers" },
      hosts: ["server.global.nomad"],
    };
    const certificate = await ask(await world.launch("test-general", "10.0.0.8"), claims);
    expect(certificate?.subjectAltName).toBe(
      `${CLIENT}, IP Address:10.0.0.8, IP Address:127.0.0.1`,
    );
    expect(certificate?.ca).toBe(false);
    expect(issuedTo(server)).toBeUndefined();
  });

  // `X509Certificate.ca` is false for CA:TRUE, too, as long as the key usage forbids signing.
  it.each(["test-servers", "test-general"])("a certificate in %s says CA:FALSE", async (group) => {
    const { raw } = await ask(await world.launch(group));
    const { extensions } = AsnConvert.parse(raw, Certificate).tbsCertificate;
    const { extnValue, critical } = extensions.find(
      ({ extnID }) => extnID === id_ce_basicConstraints,
    );
    expect(AsnConvert.parse(extnValue, BasicConstraints).cA).toBe(false);
    expect(critical).toBe(true);
  });

  it("a node outside AWS is a client", async () => {
    const id = InstanceId.parse("mi-0123456789abcdef0");
    await world.introductions.prepare(id);
    expect(await ask(id, {}, session(`test-general/${id}`))).toBeUndefined();
    expect((await ask(id, {}, session(`test-office/${id}`)))?.subjectAltName).toBe(
      `${CLIENT}, IP Address:127.0.0.1`,
    );
  });

  it("an instance of another group gets none, and the log says why", async () => {
    expect(await ask(await world.launch("other-servers"))).toBeUndefined();
    expect(world.logged.join()).toContain("in a group of the cluster");
  });

  it("a request in another cluster's path is ignored", async () => {
    const id = await world.launch("test-servers");
    const name = `${PATHS.requests.replace("test", "evil")}/${id}`;
    world.aws.parameters.put({
      name,
      type: "String",
      value: JSON.stringify({ publicKey: newKey() }),
    });
    await world.changed(name);
    expect(issuedTo(id)).toBeUndefined();
  });
});

it("requests whose events were lost are answered once, whatever other machines have written", async () => {
  const bad = ["text", null, { publicKey: "no key" }, { publicKey: newKey("secp224r1") }];
  for (const request of bad) write(await world.launch("test-general"), request);
  for (let n = 0; n < 12; n++) write(await world.launch("test-general"), { publicKey: newKey() });
  await world.check();
  await world.check();
  const issued = world.aws.parameters.list().filter(({ name }) => name.startsWith(PATHS.issued));
  expect(issued.map(({ version }) => version)).toEqual(Array(12).fill(1));
});

describe("the writer of a request", () => {
  const SERVERS = "test-servers-ServersInstallerRole0A1B2C3D-a1B2c3D4e5F6";

  it.each([
    ["a user", `arn:aws:iam::${DEPLOYMENT.account}:user/ID`],
    ["a session that is named after the server", session("developer/ID")],
    ["a role that is named after the group", session("test-servers-admin-role/ID")],
    ["the role of clients", session("test-pools-generalInstallerRole0A1B2C3D-a1B2c3D4e5F6/ID")],
    ["another server", session(`${SERVERS}/i-0fedcba9876543210`)],
    ["another account", `arn:aws:sts::999999999999:assumed-role/${SERVERS}/ID`],
  ])("gets no server's certificate if it is %s", async (_, arn) => {
    const id = await world.launch("test-servers");
    const writer = arn.replace("ID", id);
    expect(await ask(id, {}, writer)).toBeUndefined();
    expect(world.logged.at(-1)).toContain(`written by ${writer}`);
    expect(world.counted.get(METRICS.certificateRequestFailed)).toBe(1);
    const publicKey = newKey();
    const certificate = await ask(id, { publicKey }, session(`${SERVERS}/${id}`));
    expect(certificate?.subjectAltName).toContain("DNS:server.global.nomad");
    expectIssued(id, publicKey);
  });

  it("is not taken for the server that writes right after it", async () => {
    const id = await world.launch("test-servers");
    const { parameters } = world.aws;
    const history = parameters.history.bind(parameters);
    vi.spyOn(parameters, "history").mockImplementation(() => history(write(id, {})));
    expect(await ask(id, {}, session("developer/me"))).toBeUndefined();
  });

  it("is found after years of renewals", async () => {
    const id = await world.launch("test-servers");
    for (let n = 0; n < 120; n++) write(id, {});
    const publicKey = newKey();
    await ask(id, { publicKey });
    expectIssued(id, publicKey);
  });
});

it.each(["find", "history", "put"])(
  "a machine for which Parameter Store fails (%s) holds up no other",
  async (call) => {
    const [failing, other] = [
      await world.launch("test-general"),
      await world.launch("test-general"),
    ];
    const [failingKey, otherKey] = [newKey(), newKey()];
    write(failing, { publicKey: failingKey });
    write(other, { publicKey: otherKey });
    const real = world.aws.parameters[call].bind(world.aws.parameters);
    const broken = vi.spyOn(world.aws.parameters, call).mockImplementation((input) => {
      if (JSON.stringify(input).includes(failing)) throw new AwsError("AccessDenied", "no");
      return real(input);
    });
    await world.check();
    expectIssued(other, otherKey);
    expect(world.logged.join()).toContain(`the certificate request of ${failing} failed`);
    expect(world.counted.has(METRICS.certificateRequestFailed)).toBe(true);
    broken.mockRestore();
    await world.check();
    expectIssued(failing, failingKey);
  },
);

it("an answer that is no certificate is replaced", async () => {
  const id = await world.launch("test-general");
  const value = JSON.stringify({ certificate: "damaged", ca: "" });
  world.aws.parameters.put({ name: `${PATHS.issued}/${id}`, value, type: "String" });
  const publicKey = newKey();
  await ask(id, { publicKey });
  expectIssued(id, publicKey);
});

describe("the alarm", () => {
  it("fires with ten days left, until the agents use a new certificate", async () => {
    const id = await world.launch("test-servers");
    const first = await ask(id);
    expect(await alarmsAfter(19.9)).toEqual([]);
    expect(await alarmsAfter(0.2)).toEqual([METRICS.certificateExpiring]);
    expect(world.logged.at(-1)).toContain(`${id} uses expires at`);
    const second = await ask(id, { inUseUntil: first?.validToDate });
    expect(await alarmsAfter(0)).toEqual([METRICS.certificateExpiring]);
    write(id, { inUseUntil: second?.validToDate });
    expect(await alarmsAfter(0)).toEqual([]);
  });

  it.each(["test-servers", "test-general"])(
    "fires while a machine of %s has lost its request, and so can't renew",
    async (group) => {
      const id = await world.launch(group);
      await ask(id);
      await world.introductions.remove(id);
      await world.introductions.remove(await world.launch("other-servers"));
      // It could still be waiting for its introduction.
      expect(await alarmsAfter(0.9)).toEqual([]);
      expect(await alarmsAfter(0.2)).toEqual([METRICS.certificateExpiring]);
      expect(world.logged.at(-1)).toContain(`${id} can't renew`);
      await world.introductions.prepare(id);
      expect(await alarmsAfter(0)).toEqual([]);
    },
  );

  it("is silent about a stopped instance, which can renew when it runs again", async () => {
    const id = await world.launch("test-general");
    const { serialNumber } = (await ask(id)) ?? expect.unreachable();
    world.aws.ec2.stop(id);
    expect(await alarmsAfter(40)).toEqual([]);
    expect(issuedTo(id)?.serialNumber).toBe(serialNumber);
    await world.introductions.remove(id);
    expect(await alarmsAfter(0)).toEqual([]);
  });
});

describe("the CA", () => {
  it("has an alarm, and the former one verifies what a renewed one issues", async () => {
    await world.check();
    const former = new X509Certificate(world.ca);
    expect(await alarmsAfter(2_400)).toEqual([]);
    expect(await alarmsAfter(50)).toEqual([METRICS.caExpiring]);
    world.aws.parameters.delete(caParameter("test"));
    expect(await alarmsAfter(0)).toEqual([]);
    const certificate = await ask(await world.launch("test-servers"));
    expect(certificate?.checkIssued(former) && certificate.verify(former.publicKey)).toBe(true);
  });

  const name = caParameter("test");
  const trusted = () =>
    readCa(name, { config: DEPLOYMENT, openClient: inProcessClients(world.aws) });
  const store = (value) => world.aws.parameters.put({ name, value, overwrite: true });

  it.each([
    ["is left from an earlier cluster", () => world.aws.kms.replaceKey()],
    ["is somebody else's", async () => store(await otherCa())],
    ["is a machine's certificate", (id) => store(`${issuedTo(id)}`)],
    ["is no certificate", () => store("text")],
  ])("is not trusted, and is replaced, if the parameter %s", async (_, change) => {
    const id = await world.launch("test-servers");
    await ask(id);
    await change(id);
    await expect(trusted()).rejects.toThrow(
      "does not hold the CA certificate for the KMS key alias/test-ca",
    );
    await world.check();
    expect(world.logged.join()).toContain(`replaced ${name}`);
    expect(issuedTo(id)?.verify(new X509Certificate(await trusted()).publicKey)).toBe(true);
  });

  it("stays the only one when somebody adds another to the parameter", async () => {
    await world.check();
    const { ca } = world;
    store(ca + (await otherCa()));
    expect(await trusted()).toBe(ca);
    await world.check();
    expect(world.ca).toBe(ca);
  });

  it("is kept while the alias points at a key that Drover may not use", async () => {
    await world.check();
    const { ca } = world;
    world.aws.kms.replaceKey();
    world.aws.faults.deny("kms:Sign");
    await expect(world.check()).rejects.toThrow("kms:Sign was denied");
    expect(world.ca).toBe(ca);
  });
});

it.each([
  ["is terminated", 0.01, 0],
  ["is unknown to EC2", 1, 2],
  ["is unknown to EC2 and whose certificate has expired", 31, 0],
])("an instance that %s (after %d days) keeps %d parameters", async (_, days, count) => {
  const id = await world.launch("test-general");
  await ask(id);
  world.aws.ec2.terminate(id);
  expect(await alarmsAfter(days)).toEqual([]);
  expect(await world.introductions.remove(id)).toBe(count);
});

it("a check stops issuing in time, and forged requests do not starve the others", async () => {
  for (let n = 0; n < 4; n++)
    write(await world.launch("test-general"), { publicKey: newKey() }, session("developer/me"));
  const id = await world.launch("test-general");
  write(id, { publicKey: newKey() });
  const { parameters } = world.aws;
  const history = parameters.history.bind(parameters);
  const began = world.clock.now().getTime();
  // Each request takes two seconds.
  const { mock } = vi.spyOn(parameters, "history").mockImplementation(history);
  vi.spyOn(world.clock, "now").mockImplementation(
    () => new Date(began + 2_000 * mock.calls.length),
  );
  await world.check();
  expect(mock.calls).toHaveLength(2);
  for (let n = 0; n < 100 && !issuedTo(id); n++) await world.check();
  expect(issuedTo(id)).toBeDefined();
});
