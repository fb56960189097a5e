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

const GRANTS = "drover-grants-test--rotated";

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
    async function update(accessor, grants) {
      const token = await operator(server, "GET", `/v1/acl/token/${accessor}`);
      await operator(server, "POST", `/v1/acl/token/${accessor}`, { ...token, ...grants });
    }
    return {
      address,
      session: createNomadSession({ ...LIMITS, address, token: async () => managementToken }),
      first: first.SecretID,
      paths: { allowed: "nodes", denied: "acl/tokens" },
      revoke: (accessor) => operator(server, "DELETE", `/v1/acl/token/${accessor}`),
      async lend() {
        const made = await operator(server, "POST", "/v1/acl/token", { Type: "management" });
        return { token: made.SecretID, accessor: made.AccessorID };
      },
      approve: () => operator(server, "DELETE", `/v1/acl/policy/${GRANTS}`),
      widen: (accessor) => update(accessor, { Type: "management", Policies: null }),
      narrow: (accessor) => update(accessor, { Type: "client", Policies: first.Policies }),
    };
  },

  async consul() {
    const server = await startRealConsul({ bin: program("consul") });
    onTestFinished(() => server.stop());
    const { address } = server;
    const token = await makeRotateToken(server);
    const Policies = [{ Name: "global-management" }];
    async function update(accessor, Policies) {
      const { Description } = await consulOperator(server, "GET", `/v1/acl/token/${accessor}`);
      await consulOperator(server, "PUT", `/v1/acl/token/${accessor}`, { Description, Policies });
    }
    return {
      address,
      session: createConsulSession({ ...LIMITS, address, token: async () => token }),
      first: await makeToken(server, "reader", 'agent_prefix "" { policy = "read" }'),
      paths: { allowed: "agent/self", denied: "acl/tokens" },
      revoke: (accessor) => consulOperator(server, "DELETE", `/v1/acl/token/${accessor}`),
      async lend() {
        const made = await consulOperator(server, "PUT", "/v1/acl/token", { Policies });
        return { token: made.SecretID, accessor: made.AccessorID };
      },
      async approve() {
        const policies = await consulOperator(server, "GET", "/v1/acl/policies");
        const { ID } = policies.find(({ Name }) => Name === GRANTS);
        await consulOperator(server, "DELETE", `/v1/acl/policy/${ID}`);
      },
      widen: (accessor) => update(accessor, Policies),
      narrow: (accessor) => update(accessor, [{ Name: "reader" }]),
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

/** Drover has seen the operator's first token. */
async function rotating(name: string) {
  const server = await SERVERS[name]();
  const { address, session, settings, first, paths } = server;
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
    const headers = { Authorization: `Bearer ${token}` };
    return (await fetch(`${address}/v1/${path}`, { headers })).status;
  }
  const accessor = () => world.rotations.all()[0].current.accessor;
  await clock.advance(310);
  return {
    ...server,
    clock,
    accessor,
    store: (value) => aws.secrets.put(rotation.secret, JSON.stringify(value)),
    /** Revokes the token in the secret. Its replacement gets this answer where the first token was denied. */
    async expectReplacement(status: number) {
      await server.revoke(accessor());
      expect(await statusOf(paths.allowed)).toBe(403);
      await clock.advance(900);
      const history = JSON.stringify(world.journal.all());
      expect([await statusOf(paths.allowed), await statusOf(paths.denied)], history).toEqual([
        200,
        status,
      ]);
    },
  };
}

it.each(Object.keys(SERVERS))(
  "the consumer of a revoked %s token works again, with no more than its grants",
  async (name) => {
    const world = await rotating(name);
    // The operator's token, and then Drover's.
    await world.expectReplacement(403);
    await world.expectReplacement(403);
  },
);

it.each(["nomad", "consul"])(
  "a borrowed %s token in the secret gains nothing, unless an operator approves its grants",
  async (name) => {
    const world = await rotating(name);
    for (const isApproved of [false, true]) {
      world.store(await world.lend());
      if (isApproved) await world.approve();
      await world.clock.advance(310);
      await world.expectReplacement(isApproved ? 200 : 403);
    }
  },
);

it.each(["nomad", "consul"])(
  "an operator's change of the rotation's own %s token lasts",
  async (name) => {
    const world = await rotating(name);
    const first = world.accessor();
    await world.revoke(first);
    // Before the next check has seen the new token.
    await world.clock.until(() => world.accessor() !== first);
    await world.widen(world.accessor());
    await world.clock.advance(310);
    await world.expectReplacement(200);
  },
);

it.each(["nomad", "consul"])(
  "the %s token before does not undo an operator's change of the grants",
  async (name) => {
    const world = await rotating(name);
    const broad = await world.lend();
    world.store(broad);
    await world.approve();
    await world.clock.advance(310);
    const narrowed = await world.lend();
    world.store(narrowed);
    await world.clock.advance(310);
    await world.narrow(narrowed.accessor);
    await world.clock.advance(310);

    world.store(broad);
    await world.clock.advance(310);
    await world.expectReplacement(403);
  },
);
