// An operator revokes a rotated token at its real server. Only Drover's time is virtual.
import { expect, it, onTestFinished } from "vitest";
import { appRoleLogin } from "../../../core/clients/vault/login.ts";
import { createVaultSession } from "../../../core/clients/vault/session.ts";
import {
  createConsulSession,
  createNomadSession,
} from "../../../lambdas/rotate-tokens/clients/sessions.ts";
import { createKinds } from "../../../lambdas/rotate-tokens/connect.ts";
import { AwsModel } from "../../../local/aws/model.ts";
import { RealClock, VirtualClock } from "../../../local/clock.ts";
import {
  READABLE_PATH,
  ROTATED_TOKEN_ROLE,
  setUpRotationOverHttp,
} from "../../../local/vault/set-up.ts";
import { consulOperator } from "../../contract-suites/consul/cluster.ts";
import {
  makeRotateToken,
  makeToken,
  startRealConsul,
} from "../../contract-suites/consul/real-consul.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { startRealNomad } from "../../contract-suites/nomad/real-nomad.ts";
import {
  asOperator,
  startRealOpenBao,
  vaultOperator,
} from "../../contract-suites/vault/openbao.ts";
import { rotationOf } from "../../helpers/rotated-things.ts";
import { createRotationWorld, startRotating } from "../../helpers/rotation-world.ts";
import { program } from "../machinery/programs.ts";

const LIMITS = { requestTimeoutSeconds: 25, maxSockets: 3 };

const SERVERS = {
  async nomad() {
    const server = await startRealNomad({ bin: program("nomad"), clients: [] });
    onTestFinished(() => server.stop());
    const { address, managementToken } = server;
    await operator(server, "POST", "/v1/acl/policy/reader", {
      Name: "reader",
      Rules: 'node { policy = "read" }',
    });
    const first = await operator(server, "POST", "/v1/acl/token", {
      Type: "client",
      Policies: ["reader"],
    });
    return {
      address,
      session: createNomadSession({ ...LIMITS, address, token: async () => managementToken }),
      first: first.SecretID,
      paths: { allowed: "nodes", denied: "acl/tokens" },
      revoke: (accessor) => operator(server, "DELETE", `/v1/acl/token/${accessor}`),
    };
  },

  async consul() {
    const server = await startRealConsul({ bin: program("consul") });
    onTestFinished(() => server.stop());
    const { address } = server;
    const token = await makeRotateToken(server);
    return {
      address,
      session: createConsulSession({ ...LIMITS, address, token: async () => token }),
      first: await makeToken(server, "reader", 'agent_prefix "" { policy = "read" }'),
      paths: { allowed: "agent/self", denied: "acl/tokens" },
      revoke: (accessor) => consulOperator(server, "DELETE", `/v1/acl/token/${accessor}`),
    };
  },

  async vault() {
    const server = await startRealOpenBao({ bin: program("vault") });
    onTestFinished(() => server.stop());
    const { address } = server;
    const credentials = await asOperator(server, setUpRotationOverHttp);
    const login = appRoleLogin({ credentials: async () => credentials });
    const first = await vaultOperator(
      server,
      "POST",
      `auth/token/create/${ROTATED_TOKEN_ROLE}`,
      {},
    );
    return {
      address,
      session: createVaultSession({ ...LIMITS, address, login, clock: new RealClock() }),
      settings: { role: ROTATED_TOKEN_ROLE, consumerRenews: false },
      first: first.auth.client_token,
      paths: { allowed: READABLE_PATH, denied: "sys/mounts" },
      revoke: (accessor) =>
        vaultOperator(server, "POST", "auth/token/revoke-accessor", { accessor }),
    };
  },
};

it.each(Object.keys(SERVERS))(
  "the consumer of a revoked %s token works again, with no more than its grants",
  async (name) => {
    const { address, session, settings, first, paths, revoke } = await SERVERS[name]();
    onTestFinished(() => session.close());
    const clock = new VirtualClock(new Date());
    const aws = new AwsModel({ clock });
    const rotation = rotationOf(`${name}-token`, settings);
    aws.secrets.create(rotation.secret, JSON.stringify({ token: first }));
    const kindOf = createKinds(
      { [name]: session, otherVaults: new Map() },
      { config: { name: "test" }, clock },
    );
    const world = createRotationWorld({ aws, kindOf });
    startRotating(world, { rotations: [rotation] });
    async function statusOf(path: string) {
      const { token } = JSON.parse(aws.secrets.get(rotation.secret).value);
      return (
        await fetch(`${address}/v1/${path}`, { headers: { Authorization: `Bearer ${token}` } })
      ).status;
    }
    await clock.advance(310);

    for (const creator of ["the operator", "Drover"]) {
      await revoke(world.rotations.all()[0].current.accessor);
      expect(await statusOf(paths.allowed), creator).toBe(403);
      await clock.advance(600);
      const history = JSON.stringify(world.journal.all());
      expect([await statusOf(paths.allowed), await statusOf(paths.denied)], history).toEqual([
        200, 403,
      ]);
    }
  },
);
