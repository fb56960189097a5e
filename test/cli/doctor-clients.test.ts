import { once } from "node:events";
import { createServer } from "node:http";
import { expect, it, onTestFinished } from "vitest";
import { checkClient, checkNomadVersion } from "../../cli/doctor/clients.ts";
import { runCheck } from "../../cli/doctor/finding.ts";

/** As in the answer of Nomad 1.11. */
const client = (consul: number, nomad: number, vault: number) => ({
  Enabled: true,
  TemplateConfig: {
    ConsulRetry: { Attempts: consul },
    NomadRetry: { Attempts: nomad },
    VaultRetry: { Attempts: vault },
  },
});

it.each([
  [client(0, 0, 0), "token", "ok", /retry/],
  [client(0, 12, 12), "token", "wrong", /\(nomad_retry, vault_retry\)/],
  [{ Enabled: true }, "token", "wrong", /\(consul_retry, nomad_retry, vault_retry\)/],
  [{ ...client(12, 12, 12), Enabled: false }, "token", "could not check", /not a Nomad client/],
  [client(0, 0, 0), "other", "could not check", /lacks agent \{ policy = "read" \}/],
])("the doctor names what a client's templates lack (%#)", async (Client, token, state, text) => {
  const server = createServer(({ url, headers }, response) => {
    if (url !== "/v1/agent/self" || headers["x-nomad-token"] !== "token")
      response.writeHead(403).end("Permission denied");
    else response.end(JSON.stringify({ config: { Client } }));
  }).listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  const address = `http://127.0.0.1:${server.address().port}`;
  expect(
    await runCheck(["client", () => checkClient(address, { NOMAD_TOKEN: token })]),
  ).toMatchObject([{ state, text: expect.stringMatching(text) }]);
});

it("the doctor warns of Nomad 1.11.2 and 2.0.5, and of no other version", () => {
  expect(checkNomadVersion("1.11.2")).toMatchObject([{ state: "wrong" }]);
  expect(checkNomadVersion("2.0.5")).toMatchObject([{ state: "wrong" }]);
  expect(["2.0.4", "2.1.1", undefined].flatMap(checkNomadVersion)).toEqual([]);
});
