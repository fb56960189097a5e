import { randomUUID, X509Certificate } from "node:crypto";
import { DescribeSecretCommand, SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { GetParameterCommand, SSMClient } from "@aws-sdk/client-ssm";
import { afterAll, beforeAll, describe, expect, it } from "vitest";
import * as z from "zod";
import { MAX_READ_LAG_SECONDS } from "../../core/contracts/util/time.ts";
import { READABLE_PATH, ROTATED_APP_ROLE, ROTATED_TOKEN_ROLE } from "../../local/vault/set-up.ts";
import { consulOperator } from "../contract-suites/consul/cluster.ts";
import { makeToken } from "../contract-suites/consul/real-consul.ts";
import { vaultOperator } from "../contract-suites/vault/openbao.ts";
import { NAME } from "./machinery/deploy.ts";
import { readSettings } from "./settings.ts";
import { bao, consulWith, drover, type Printed } from "./world/cli.ts";
import {
  CERTIFICATE_ROTATION,
  CERTIFICATE_SECRET,
  CONSUL_ROTATION,
  CONSUL_TOKEN_SECRET,
  GRACE_SECONDS,
  ROTATED_PARAMETER,
  ROTATED_SECRET,
  ROTATION,
  SECRET_ID_ROTATION,
  SECRET_ID_SECRET,
} from "./world/names.ts";
import {
  openBaoStatus,
  putSecret,
  secretText,
  startTokenConsumer,
  type TokenConsumer,
  tokenIn,
} from "./world/secrets.ts";
import { expectUnwritten, lookAtRotations, messagesLeft, rotationRecord } from "./world/traces.ts";
import { startWorld, type World } from "./world/world.ts";

describe("rotations that an operator asks for", () => {
  const ROLE = `auth/approle/role/${ROTATED_APP_ROLE}`;
  const READER = "catalog-reader";
  const READER_RULES = 'node_prefix "" { policy = "read" }';

  const Login = z.object({ roleId: z.string(), secretId: z.string() });
  const ConsulToken = z.object({
    AccessorID: z.string(),
    Description: z.string(),
    Policies: z.array(z.object({ Name: z.string() })).nullish(),
  });

  let world: World;
  let formerLogin: z.output<typeof Login>;
  let formerToken: string;
  let formerAccessor: string;

  beforeAll(async () => {
    world = await startWorld({ instances: [], relaysEvents: false });
    const { consul } = readSettings();
    formerLogin = await makeLogin();
    await putSecret(SECRET_ID_SECRET, JSON.stringify(formerLogin));
    formerToken = await makeToken(consul, READER, READER_RULES);
    formerAccessor = (await selfOf(formerToken)).AccessorID;
    await putSecret(CONSUL_TOKEN_SECRET, formerToken);
  });

  afterAll(() => world?.stop());

  it("knows after a look what there is to rotate, and rotates nothing that is not due", async () => {
    const before = { login: await currentLogin(), token: await secretText(CONSUL_TOKEN_SECRET) };
    await lookAtRotations();
    for (const name of [SECRET_ID_ROTATION, CONSUL_ROTATION]) {
      await expect
        .poll(() => rotationRecord(name))
        .toMatchObject({ plan: { startedBy: "schedule" }, current: expect.anything() });
      expect((await rotationRecord(name))?.attempt).toBeUndefined();
    }
    expect(await currentLogin()).toEqual(before.login);
    expect(await secretText(CONSUL_TOKEN_SECRET)).toBe(before.token);
  });

  describe("drover rotate has a secret id of Vault's rotated", () => {
    let told: Printed;

    it("and the new one logs in, while the old one is refused", async () => {
      expect(await logsIn(formerLogin)).toBe(200);
      told = await drover(["rotate", SECRET_ID_ROTATION, "--follow"]);
      expect(told).toMatchObject({ code: 0, stderr: "" });
      expect(told.stdout).toMatch(
        /created a new credential.*the new credential works.*revoked .*rotated: /s,
      );
      const login = await currentLogin();
      expect(login.roleId).toBe(formerLogin.roleId);
      expect(login.secretId).not.toBe(formerLogin.secretId);
      expect(await logsIn(login)).toBe(200);
      expect(await logsIn(formerLogin)).toBe(400);
    });

    it("and the role has that one alone, as the record says", async () => {
      const { openBao } = readSettings();
      const listed = await vaultOperator(openBao, "GET", `${ROLE}/secret-id/?list=true`);
      const record = await rotationRecord(SECRET_ID_ROTATION);
      expect(record?.last).toMatchObject({ outcome: "rotated" });
      expect(listed).toMatchObject({ data: { keys: [record?.current?.accessor] } });
    });

    it("and its value is written nowhere", async () => {
      const secrets = [formerLogin.secretId, (await currentLogin()).secretId];
      for (const secret of secrets) expect(told.stdout).not.toContain(secret);
      await expectUnwritten(SECRET_ID_ROTATION, secrets);
    });
  });

  describe("drover rotate has a token of Consul's rotated", () => {
    let told: Printed;

    it("and the new one may do the same, while the old one is refused", async () => {
      told = await drover(["rotate", CONSUL_ROTATION, "--follow"]);
      expect(told).toMatchObject({ code: 0, stderr: "" });
      const token = tokenIn(await secretText(CONSUL_TOKEN_SECRET));
      expect(token).not.toBe(formerToken);
      expect(await selfOf(token)).toMatchObject({ Policies: [{ Name: READER }] });
      const nodes = await consulWith(token, "catalog", "nodes");
      expect(nodes).toMatchObject({ code: 0, stdout: expect.stringContaining("dc1") });
      const old = await consulWith(formerToken, "acl", "token", "read", "-self");
      expect(old).toMatchObject({ code: 1, stderr: expect.stringMatching(/403.*ACL not found/s) });
    });

    it("and of all that were made for it, that one alone lives, as the record says", async () => {
      const record = await rotationRecord(CONSUL_ROTATION);
      expect(record?.last).toMatchObject({ outcome: "rotated" });
      const { consul } = readSettings();
      const all = z.array(ConsulToken).parse(await consulOperator(consul, "GET", "/v1/acl/tokens"));
      const itsOwn = all.filter(
        ({ AccessorID, Description }) =>
          AccessorID === formerAccessor ||
          Description.startsWith(`drover ${NAME} ${CONSUL_ROTATION} `),
      );
      expect(itsOwn.map(({ AccessorID }) => AccessorID)).toEqual([record?.current?.accessor]);
      expect(await messagesLeft("rotate-tokens")).toMatchObject({ deadLetters: 0 });
    });

    it("and its value is written nowhere", async () => {
      const { rotateToken } = readSettings().consul;
      const token = tokenIn(await secretText(CONSUL_TOKEN_SECRET));
      for (const secret of [formerToken, token]) expect(told.stdout).not.toContain(secret);
      await expectUnwritten(CONSUL_ROTATION, [formerToken, token, rotateToken]);
    });
  });

  async function makeLogin(): Promise<z.output<typeof Login>> {
    const { openBao } = readSettings();
    const RoleId = z.object({ data: z.object({ role_id: z.string() }) });
    const SecretId = z.object({ data: z.object({ secret_id: z.string() }) });
    return {
      roleId: RoleId.parse(await vaultOperator(openBao, "GET", `${ROLE}/role-id`)).data.role_id,
      secretId: SecretId.parse(await vaultOperator(openBao, "POST", `${ROLE}/secret-id`, {})).data
        .secret_id,
    };
  }

  async function currentLogin(): Promise<z.output<typeof Login>> {
    return Login.parse(JSON.parse(await secretText(SECRET_ID_SECRET)));
  }

  /** What OpenBao answers to a login. */
  async function logsIn({ roleId, secretId }: z.output<typeof Login>): Promise<number> {
    const body = JSON.stringify({ role_id: roleId, secret_id: secretId });
    const url = `${readSettings().openBao.address}/v1/auth/approle/login`;
    return (await fetch(url, { method: "POST", body })).status;
  }

  /** What a token of Consul's says of itself. */
  async function selfOf(token: string): Promise<z.output<typeof ConsulToken>> {
    const { address } = readSettings().consul;
    const asItself = { address, managementToken: token };
    return ConsulToken.parse(await consulOperator(asItself, "GET", "/v1/acl/token/self"));
  }
});

describe("a secret without a value", () => {
  /** An attempt waits for nobody: there is no former one. */
  const MADE_WITHIN_MILLISECONDS = (60 + MAX_READ_LAG_SECONDS) * 1_000;

  const Stored = z.object({
    certificate: z.string(),
    privateKey: z.string(),
    ca: z.string(),
    accessor: z.string(),
  });
  const Known = z.object({
    data: z.object({ certificate: z.string(), revocation_time: z.number() }),
  });
  const Serials = z.object({ data: z.object({ keys: z.array(z.string()) }) });

  let world: World;

  beforeAll(async () => {
    world = await startWorld({ instances: [], relaysEvents: false });
  });

  afterAll(() => world?.stop());

  it("gives a secret that the stack has made its first value with a look, and leaves nothing else", async () => {
    await lookAtRotations();
    await expect
      .poll(() => rotationRecord(CERTIFICATE_ROTATION), { timeout: MADE_WITHIN_MILLISECONDS })
      .toMatchObject({ last: { outcome: "rotated" } });
    const { certificate, ca, accessor } = await stored();
    expect(new X509Certificate(certificate).verify(new X509Certificate(ca).publicKey)).toBe(true);
    const { data } = Known.parse(await operate(`pki/cert/${accessor}`));
    expect(data.revocation_time).toBe(0);
    expect(certificate).toContain(data.certificate.trim());
    const record = await rotationRecord(CERTIFICATE_ROTATION);
    expect(record).toMatchObject({ current: { accessor }, plan: { startedBy: "secrets-manager" } });
    expect(record?.attempt).toBeUndefined();
    expect(await ofRotation()).toEqual([accessor]);
    expect(await messagesLeft("rotate-tokens")).toMatchObject({ deadLetters: 0 });
  });

  it("under the stack's own key, and the history says that it is the first", async () => {
    const command = new DescribeSecretCommand({ SecretId: CERTIFICATE_SECRET });
    const { KmsKeyId } = await new SecretsManagerClient({}).send(command);
    expect(KmsKeyId).toMatch(/:key\//);
    const { stdout } = await drover(["history", CERTIFICATE_ROTATION]);
    expect(stdout).toMatch(
      /holds nothing yet: Drover creates its first value.*there was no old credential/s,
    );
  });

  it("writes no key anywhere", async () => {
    await expectUnwritten(CERTIFICATE_ROTATION, [(await stored()).privateKey]);
  });

  async function stored(): Promise<z.output<typeof Stored>> {
    return Stored.parse(JSON.parse(await secretText(CERTIFICATE_SECRET)));
  }

  /** The serial numbers of all certificates that were made for the rotation. */
  async function ofRotation(): Promise<string[]> {
    const { keys } = Serials.parse(await operate("pki/certs/?list=true")).data;
    const found: string[] = [];
    for (const serial of keys) {
      const { certificate } = Known.parse(await operate(`pki/cert/${serial}`)).data;
      const { subjectAltName = "" } = new X509Certificate(certificate);
      if (subjectAltName.includes(`/${CERTIFICATE_ROTATION}/`)) found.push(serial);
    }
    return found;
  }

  function operate(path: string): Promise<unknown> {
    return vaultOperator(readSettings().openBao, "GET", path);
  }
});

describe("a Vault token that Secrets Manager has rotated", () => {
  const ATTEMPT = randomUUID();
  const STEPS = ["createSecret", "setSecret", "testSecret", "finishSecret"];
  const CREATE_PATH = `auth/token/create/${ROTATED_TOKEN_ROLE}`;
  /** From the last step until the former one is dead: ticks, looks whether the new one is used, and the grace. */
  const REVOKED_WITHIN_SECONDS = 60 + MAX_READ_LAG_SECONDS + GRACE_SECONDS;

  const Minted = z.object({ auth: z.object({ client_token: z.string(), accessor: z.string() }) });
  const Stored = z.object({ token: z.string(), accessor: z.string() });
  const Accessors = z.object({ data: z.object({ keys: z.array(z.string()) }) });
  const LookedUp = z.object({ data: z.object({ path: z.string() }) });

  let world: World;
  let consumer: TokenConsumer;
  let former: z.output<typeof Minted>["auth"];

  beforeAll(async () => {
    world = await startWorld({ instances: [], relaysEvents: false });
    former = Minted.parse(await operate("POST", CREATE_PATH, {})).auth;
    await putSecret(ROTATED_SECRET, JSON.stringify({ token: former.client_token }));
    consumer = startTokenConsumer(ROTATED_SECRET);
  });

  afterAll(async () => {
    await consumer?.stop();
    await world?.stop();
  });

  it("has Secrets Manager's four steps, each twice, make another token current that works", async () => {
    for (const Step of STEPS) {
      expect(tokenIn(await secretText(ROTATED_SECRET)), Step).toBe(former.client_token);
      // A step that comes twice is done once.
      for (const _time of ["once", "again"]) expect(await invoke(Step)).toBe("null");
    }
    const { token, accessor } = await stored();
    expect(token).not.toBe(former.client_token);
    expect(await openBaoStatus(token, "GET", READABLE_PATH)).toBe(200);
    expect(await openBaoStatus(former.client_token, "GET", READABLE_PATH)).toBe(200);
    expect((await accessorsOfRole()).sort()).toEqual([former.accessor, accessor].sort());
    const described = await new SecretsManagerClient({}).send(
      new DescribeSecretCommand({ SecretId: ROTATED_SECRET }),
    );
    expect(described.VersionIdsToStages?.[ATTEMPT]).toEqual(["AWSCURRENT"]);
    const parameter = await new SSMClient({
      endpoint: `http://127.0.0.1:${readSettings().systemsManagerPort}`,
    }).send(new GetParameterCommand({ Name: ROTATED_PARAMETER, WithDecryption: true }));
    expect(parameter.Parameter?.Value).toBe(await secretText(ROTATED_SECRET));
  });

  it("revokes the former one when its consumer uses the new one, and the consumer is never refused", async () => {
    await expect
      .poll(async () => (await bao("token", "lookup", former.client_token)).stderr, {
        timeout: REVOKED_WITHIN_SECONDS * 1_000,
        interval: 1_000,
      })
      .toMatch(/Code: 403.*bad token/s);
    expect(await openBaoStatus(former.client_token, "GET", READABLE_PATH)).toBe(403);
    const { token } = await stored();
    expect(await bao("token", "lookup", token)).toMatchObject({ code: 0 });
    expect(await openBaoStatus(token, "GET", READABLE_PATH)).toBe(200);

    const { code, stdout } = await drover(["history", ROTATION, "--follow"]);
    expect(code).toBe(0);
    expect(stdout).toMatch(
      /the consumer uses the new credential.*revoked \S+.*is no longer valid.*rotated: \S+ is in use/s,
    );
    const usesBefore = consumer.uses();
    await expect.poll(() => consumer.uses()).toBeGreaterThan(usesBefore + 1);
    expect(consumer.refusals).toEqual([]);
    expect(consumer.uses()).toBeGreaterThan(GRACE_SECONDS);
  });

  it("leaves no accessor that its record does not have", async () => {
    const record = await rotationRecord(ROTATION);
    expect(record).toMatchObject({
      last: { attempt: ATTEMPT, outcome: "rotated" },
      current: { version: ATTEMPT, accessor: (await stored()).accessor },
    });
    expect(record?.attempt).toBeUndefined();
    expect(await accessorsOfRole()).toEqual([record?.current?.accessor]);
    // Ticks that are superseded are in its queue still: for the case that a step had not been asked for.
    expect(await messagesLeft("rotate-tokens")).toMatchObject({ deadLetters: 0 });
  });

  it("writes no value into the functions' logs, the history or the table", async () => {
    const { rotate, drover: others } = readSettings().openBao;
    const secrets = [former.client_token, (await stored()).token, rotate.secretId, others.secretId];
    await expectUnwritten(ROTATION, secrets);
  });

  it("shows an operator a dry run, and changes nothing", async () => {
    const before = await secretText(ROTATED_SECRET);
    const { code, stdout } = await drover(["rotate", ROTATION, "--dry-run", "--follow"]);
    expect(code).toBe(0);
    expect(stdout).toContain(
      "? would have created a new credential, tested it and made it current",
    );
    expect(await secretText(ROTATED_SECRET)).toBe(before);
    expect(await accessorsOfRole()).toEqual([(await stored()).accessor]);
  });

  async function stored(): Promise<z.output<typeof Stored>> {
    const text = await secretText(ROTATED_SECRET);
    expect(tokenIn(text)).not.toBe(text);
    return Stored.parse(JSON.parse(text));
  }

  /** Calls the deployed function as Secrets Manager does. @returns what it answers. */
  async function invoke(Step: string): Promise<string> {
    const SecretId = `arn:aws:secretsmanager:eu-central-1:000000000000:secret:${ROTATED_SECRET}-AbCdEf`;
    const path = `/2015-03-31/functions/${NAME}-rotate-tokens/invocations`;
    const answer = await fetch(`${process.env.AWS_ENDPOINT_URL}${path}`, {
      method: "POST",
      body: JSON.stringify({ Step, SecretId, ClientRequestToken: ATTEMPT }),
    });
    const text = await answer.text();
    const failed = answer.headers.get("x-amz-function-error");
    return failed ? `${failed}: ${text}` : text;
  }

  function operate(method: "GET" | "POST", path: string, body?: unknown): Promise<unknown> {
    return vaultOperator(readSettings().openBao, method, path, body);
  }

  /** The accessors of all tokens that live and that the role has made, for whomever. */
  async function accessorsOfRole(): Promise<string[]> {
    const { data } = Accessors.parse(await operate("GET", "auth/token/accessors/?list=true"));
    const found: string[] = [];
    for (const accessor of data.keys) {
      const looked = await operate("POST", "auth/token/lookup-accessor", { accessor });
      if (LookedUp.parse(looked).data.path === CREATE_PATH) found.push(accessor);
    }
    return found;
  }
});
