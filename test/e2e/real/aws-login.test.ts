// OpenBao has no AWS login, so the first start's contract does not reach these parts there.
import { expect, it, onTestFinished } from "vitest";
import { createVaultSession } from "../../../core/clients/vault/session.ts";
import { createVaultServers } from "../../../lambdas/first-start/clients/vault.ts";
import { apply } from "../../../lambdas/first-start/upkeep.ts";
import { startRealOpenBao, vaultOperator } from "../../contract-suites/vault/openbao.ts";
import { testConfig } from "../../helpers/samples.ts";
import { program } from "../machinery/programs.ts";

it("a real Vault's AWS login is updated, and keeps what an operator has set", async () => {
  const server = await startRealOpenBao({ bin: program("vault") });
  onTestFinished(server.stop);
  const { address, rootToken } = server;
  const session = createVaultSession({ address, requestTimeoutSeconds: 25, maxSockets: 3 });
  onTestFinished(session.close);
  const [vault] = await createVaultServers({
    sessions: async () => [{ address, session }],
    config: testConfig({ vault: { address, login: { method: "aws", role: "drover" } } }),
    policy: () => "",
    signingKeys: { url: "" },
  }).servers();
  const parts = (await vault.parts(rootToken)).filter(({ name }) => name.startsWith("auth/aws"));
  const deeds = [];
  const pass = { record: {}, did: (deed) => deeds.push(deed) };
  for (const part of [...parts, ...parts]) expect(await apply(part, pass, true)).toEqual([]);
  expect(deeds).toHaveLength(4);

  const path = "auth/aws/role/drover";
  const theirs = { token_ttl: 60, token_max_ttl: 7_200 };
  await vaultOperator(server, "POST", path, theirs);
  const role = parts.find(({ name }) => name === `${path} in Vault`);
  const wanted = { ...role.wanted, bound_iam_principal_arn: ["ROLE_OF_sweep"] };
  expect(await apply({ ...role, wanted }, pass)).toMatchObject([{ state: "edited" }]);
  expect((await vaultOperator(server, "GET", path)).data).toMatchObject({
    ...theirs,
    bound_iam_principal_arn: [expect.stringMatching(/^arn:aws:iam::\d+:role\/\w+-sweep$/)],
  });
});
