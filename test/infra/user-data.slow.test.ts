import { rmSync } from "node:fs";
import { describe, expect, it } from "vitest";
import { userDataContract } from "./user-data/contract.ts";
import { INSTANCE, Machine, missingTool, startSameVault } from "./user-data/machine.ts";

const missing = missingTool();
if (missing) {
  it.skip(`NOT RUN: infra/machines/user-data.sh, for want of ${missing} (apt-get install curl jq)`);
} else {
  // With a real OpenBao: test/e2e/real/vault-contract.test.ts.
  userDataContract("the model of Vault", startSameVault, { eachTest: true });
}

describe.skipIf(missing)("the user data, without Vault", () => {
  it("needs no token of anybody where it is given none", async () => {
    const machine = new Machine({ nodeName: INSTANCE });
    expect(await machine.boot()).toMatchObject({ status: 0 });
    expect(machine.json("consul/90-drover.json")).toEqual({
      node_name: INSTANCE,
      node_meta: { instance_id: INSTANCE },
    });
    expect(machine.read("data/client/intro_token.jwt")).toBeUndefined();
    expect(machine.hasStarted).toBe(true);
  });

  it("starts Nomad with a renewed token, and not with one that has expired", async () => {
    const tokenFor = (seconds: number) => {
      const claims = { exp: Math.floor(Date.now() / 1_000) + seconds, nomad_node_name: "???>>>" };
      return `header.${Buffer.from(JSON.stringify(claims)).toString("base64url")}.signature`;
    };
    const machine = new Machine({ nodeName: INSTANCE, nomadIntroductionToken: tokenFor(-60) });
    const booting = machine.boot();
    await expect.poll(() => machine.commands.match(/^aws ssm get/gm)?.length).toBeGreaterThan(2);
    expect(machine.hasStarted).toBe(false);
    const renewed = tokenFor(1_800);
    machine.introduce({ nodeName: INSTANCE, nomadIntroductionToken: renewed });
    expect(await booting).toMatchObject({ status: 0 });
    expect(machine.read("data/client/intro_token.jwt")).toBe(renewed);
    expect((await machine.boot()).printed).toContain("has been introduced already");
  });

  it("waits in the warm pool, and asks for nothing meanwhile", async () => {
    const machine = new Machine({ nodeName: INSTANCE });
    machine.noteTools();
    const states = ["Warmed:Stopped", "Warmed:Stopped"];
    const { status, printed } = await machine.boot({ states });
    expect(status).toBe(0);
    expect(printed.match(/state is Warmed:Stopped/g)).toHaveLength(2);
    const [waiting] = machine.commands.split("aws ssm get-parameter");
    expect(waiting?.match(/target-lifecycle-state/g)).toHaveLength(3);
  });

  it("retries for an introduction that does not exist yet, and prints the reason at the timeout", async () => {
    const machine = new Machine({ nodeName: INSTANCE }, "get-parameter");
    expect(await machine.boot({ patienceSeconds: 0 })).toEqual({
      status: 1,
      printed: "drover: there is no introduction: AccessDenied \n",
    });
    const late = new Machine({ nodeName: INSTANCE }, "get-parameter");
    expect(await late.boot()).toMatchObject({ status: 0 });
    expect(late.commands.match(/^aws ssm get-parameter/gm)).toHaveLength(2);
  });
});

it.skipIf(missing).each([
  ["node registration complete", undefined],
  ['error registering: error="rpc error: Permission denied"', "second"],
])(
  "a machine outside AWS that is introduced again starts without a token, and then reads: %s",
  async (line, token) => {
    const nodeName = "mi-0123456789abcdef0";
    const machine = new Machine({ nodeName, nomadIntroductionToken: "first" });
    const boot = () => machine.boot({ isInEc2: false, nodeId: nodeName });
    await boot();
    machine.introduce({ nodeName, nomadIntroductionToken: "second" });
    machine.write("journal", line);
    expect(await boot()).toMatchObject({ status: 0 });
    expect(machine.read("data/client/intro_token.jwt")).toBe(token);
    expect(machine.told.includes("restart nomad")).toBe(token !== undefined);
  },
);

describe.skipIf(missing)("a team's image", () => {
  it.each([
    ["", 0, { agent: "node" }],
    ["true", 0, { agent: "node", default: "node" }],
    ["yes", 1, undefined],
  ])(
    "keeps its default token unless CONSUL_TOKEN_AS_DEFAULT is true: %j",
    async (CONSUL_TOKEN_AS_DEFAULT, status, tokens) => {
      const machine = new Machine({ nodeName: INSTANCE, consulToken: "node" });
      expect(await machine.boot({ environment: { CONSUL_TOKEN_AS_DEFAULT } })).toMatchObject({
        status,
      });
      expect(machine.json("consul/90-drover.json")?.acl.tokens).toEqual(tokens);
    },
  );

  it("without Consul starts Nomad", async () => {
    const machine = new Machine({ nodeName: INSTANCE });
    rmSync(machine.file("consul"), { recursive: true });
    machine.write("lacks-consul.service", "");
    expect(await machine.boot()).toMatchObject({ status: 0 });
    expect(machine.told).toEqual(["try-restart nomad", "enable --now nomad"]);
  });
});
