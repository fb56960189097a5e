import dns from "node:dns";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { describe, expect, it, onTestFinished, vi } from "vitest";
import { RealClock } from "../../local/clock.ts";
import type { ClientGroup } from "../../local/cluster.ts";
import { answerConsul } from "../../local/consul/http.ts";
import { ConsulModel } from "../../local/consul/model.ts";
import { serveAnswers } from "../../local/face.ts";
import { answerNomad } from "../../local/nomad/http.ts";
import { otherCa } from "../helpers/certificates.ts";
import { existingCluster, SERVER_HOSTS } from "./existing-cluster.ts";

const NOBODY = "https://127.0.0.1:1";
const hostOf = ({ privateIpAddress }) => `ip-${privateIpAddress.replaceAll(".", "-")}`;

/** @param node what differs from a node that is named after its instance, in the pool `default`. */
function group(name = "clients", node = (_instance, _index: number) => ({})): ClientGroup {
  let index = 0;
  const client = (each) => ({
    instanceId: each.id,
    address: each.privateIpAddress,
    ...node(each, index++),
  });
  return { name, instances: 2, hooks: [], client };
}

describe("the nodes", () => {
  it.each([
    ["their instances", () => ({}), "instance-id"],
    ["their hosts", (each) => ({ name: hostOf(each) }), "host-name"],
    [
      "their hosts, without EC2's fingerprint",
      (each) => ({ name: hostOf(each), instanceId: undefined }),
      "host-name",
    ],
    ["either", (each, index) => (index ? { name: hostOf(each) } : {}), "host-name"],
    ["something else", (_, index) => ({ name: `worker-${index}` }), "host-name"],
  ])("are named after %s", async (_, node, nodeNames) => {
    const { config, stdout } = await (await existingCluster(group("clients", node))).init();
    expect(config.nodeNames).toBe(nodeNames);
    expect(stdout).not.toContain("finds no live Nomad node");
  });

  it("give each group its node pool, unless it has several or none", async () => {
    const { init } = await existingCluster(
      group("api", () => ({ nodePool: "api" })),
      group("mixed", (_, index) => ({ nodePool: ["a", "b"][index] })),
      { name: "empty", instances: 0 },
    );
    const { config, stdout } = await init();
    expect(
      Object.fromEntries(config.groups.map(({ name, join }) => [name, join.nodePool])),
    ).toEqual({ api: "api", mixed: "default", empty: "default" });
    expect(stdout).toContain("mixed has nodes in the node pools a and b");
    expect(stdout).toContain("empty has no node that shows its node pool");
  });

  it("that are down or missing are named, and decide nothing", async () => {
    const { init, cluster, instances } = await existingCluster(
      group("clients", (_, index) => (index ? { name: "old", nodePool: "old" } : {})),
    );
    cluster.nomad.node(cluster.nodeId(instances[1])).status = "down";
    const { config, stdout } = await init();
    expect(config.nodeNames).toBe("instance-id");
    expect(stdout).toContain(`no live Nomad node for ${instances[1]} of clients`);
  });

  it("have Consul restarted only where it runs", async () => {
    const { init } = await existingCluster(
      group("plain"),
      group("with-consul", () => ({ attributes: { "consul.version": "1.17.0" } })),
    );
    const { config, stdout } = await init();
    expect(config.groups.map(({ heal }) => heal.units)).toEqual([["nomad"], ["consul", "nomad"]]);
    expect(stdout).toContain("Drover will not use Consul: CONSUL_HTTP_ADDR is not set");
  });
});

describe("Nomad's address", () => {
  it("need not answer, and the assumptions are named", async () => {
    const { config, stdout } = await (await existingCluster(group())).init({ NOMAD_ADDR: NOBODY });
    expect(config.nomad.address).toBe(NOBODY);
    expect(stdout).toMatch(/Nomad can't be read: .*set nodeNames and groups\[\].join.nodePool/);
  });

  it("gets the token of --token-file, and never the shell's, if it is not the shell's", async () => {
    const { init, cluster, file } = await existingCluster(
      group("api", () => ({ nodePool: "api" })),
    );
    const tokens = new Set();
    const other = await serveAnswers((request) => {
      tokens.add(request.token);
      return answerNomad(cluster.nomad, request);
    });
    onTestFinished(other.close);
    const token = cluster.nomad.createToken({ node: "read" });
    const flags = ["--nomad", other.address, "--token-file", file("token.txt", token)];
    const { config, stdout } = await init({ NOMAD_ADDR: NOBODY }, ...flags);
    expect([...tokens]).toEqual([token]);
    expect(config.groups[0].join.nodePool).toBe("api");
    expect(stdout).not.toContain("Drover has none");
  });

  it("can differ from a tunnel in the shell, through which the nodes are read", async () => {
    const { init, file } = await existingCluster(group("api", () => ({ nodePool: "api" })));
    const NOMAD_CACERT = file("ca.pem", await otherCa());
    const { config, stdout } = await init({ NOMAD_CACERT }, "--nomad", "https://127.0.0.2:1");
    expect(config.groups[0].join.nodePool).toBe("api");
    expect(stdout).toContain("Unless the servers' certificate is valid for 127.0.0.2");
    expect(stdout).toContain("Your shell has a Nomad token, but Drover has none");
  });
});

describe("the shell's variables", () => {
  const KEY = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----\n";

  it.each([
    ["a CA", (ca: string) => ca],
    [
      "a CA among comments and a key, from Windows",
      (ca: string) => `subject=CN = ca\n${KEY}${ca}`.replace(/\r?\n/g, "\r\n"),
    ],
  ])("give %s, the server's name and the region", async (_, pem) => {
    const { init, file } = await existingCluster(group());
    const ca = `${(await otherCa()).replaceAll("\r", "").trim()}\n`;
    const { config } = await init({
      NOMAD_ADDR: NOBODY,
      NOMAD_CACERT: file("ca.pem", pem(ca)),
      NOMAD_TLS_SERVER_NAME: "server.eu.nomad",
      NOMAD_REGION: "eu",
    });
    expect(config.nomad.tls).toEqual({ ca, serverName: "server.eu.nomad" });
    expect(config.nomad.region).toBe("eu");
  });

  it("give no TLS settings to an address without TLS", async () => {
    const { init, file } = await existingCluster(group());
    const { config } = await init({ NOMAD_CACERT: file("ca.pem", await otherCa()) });
    expect(config.nomad.tls).toBeUndefined();
  });

  it("with a client certificate lead to a secret that the user has to fill", async () => {
    const { init, file, output } = await existingCluster(group());
    const { config, stdout } = await init(
      {
        NOMAD_ADDR: NOBODY,
        NOMAD_CLIENT_CERT: file("me.pem", await otherCa()),
        NOMAD_CLIENT_KEY: file("me.key", KEY),
      },
      "--yes",
    );
    expect(config.nomad.tls).toEqual({
      clientCertificateSecret: "drover/nomad-client-certificate",
    });
    expect(stdout).toMatch(/Issue one for Drover, .* drover\/nomad-client-certificate/);
    expect(readFileSync(output, "utf8") + stdout).not.toContain("c2VjcmV0");
  });

  it.each(["NOMAD_SKIP_VERIFY", "NOMAD_CAPATH"])(
    "have %s, which Drover does not use",
    async (name) => {
      const { stdout } = await (await existingCluster(group())).init({
        NOMAD_ADDR: NOBODY,
        [name]: "1",
      });
      expect(stdout).toContain(`Drover does not use ${name}`);
    },
  );

  it("are refused if NOMAD_CACERT has no certificate", async () => {
    const { run, file, output } = await existingCluster(group());
    const { code, stderr } = await run({ NOMAD_ADDR: NOBODY, NOMAD_CACERT: file("ca.pem", KEY) });
    expect([code, stderr]).toEqual([
      1,
      expect.stringContaining("NOMAD_CACERT names a file without"),
    ]);
    expect(() => readFileSync(output)).toThrow("ENOENT");
  });
});

describe("Consul", () => {
  async function beside({ acl = false, host = "consul.test", nameOf = hostOf, resolved = [] }) {
    const { init, cluster, instances, addServers } = await existingCluster(
      group("clients", (each) => ({ name: hostOf(each) })),
    );
    const consul = new ConsulModel(new RealClock(), { acl });
    const token = consul.managementToken;
    for (const id of instances) {
      const instance = cluster.aws.ec2.get(id);
      consul.startAgent({ name: nameOf(instance), address: instance.privateIpAddress, token });
    }
    consul.members.joinAll();
    const server = createServer(async (request, response) => {
      const { method, url } = request;
      const token = request.headers["x-consul-token"];
      const answer = answerConsul(consul, { method, url, token, body: await text(request) });
      response.writeHead(answer.status, answer.headers).end(answer.body);
    });
    await once(server.listen(0, "127.0.0.1"), "listening");
    onTestFinished(() => void server.close());
    // Only the name makes the model's address differ from a local agent's.
    const { lookup } = dns;
    const spy = vi
      .spyOn(dns, "lookup")
      .mockImplementation((_name, ...rest) => lookup("127.0.0.1", ...rest));
    onTestFinished(() => spy.mockRestore());
    addServers("consul-servers");
    vi.spyOn(dns.promises, "lookup").mockImplementation(async (name) =>
      name === host ? resolved.map((address) => ({ address })) : [],
    );
    const address = `${host}:${server.address().port}`;
    return { address, ...(await init({ CONSUL_HTTP_ADDR: address, CONSUL_HTTP_TOKEN: token })) };
  }

  it("is used if the functions can", async () => {
    const { config, address } = await beside({});
    expect(config.consul?.address).toBe(`http://${address}`);
    expect(config.groups[0].heal.units).toEqual(["consul", "nomad"]);
  });

  it("at one server's address is found by that server's group", async () => {
    const { config } = await beside({ resolved: [SERVER_HOSTS[0]] });
    expect(config.consul?.servers).toEqual({ group: "consul-servers" });
  });

  it.each([
    [{ host: "localhost" }, "its functions can't use the address"],
    [{ resolved: ["203.0.113.1"] }, "its functions can't use the address"],
    [{ acl: true }, "it needs a token of its own"],
    [{ nameOf: ({ id }) => id }, "Consul has no node ip-"],
  ])("is left out with %o", async (differs, why) => {
    const { config, stdout } = await beside(differs);
    expect(config.consul).toBeUndefined();
    expect(stdout).toContain(`Drover will not use Consul: ${why}`);
  });
});

it.each([
  [600, 900],
  [3_600, 3_600],
])(
  "beside another tool's terminate hook of %i s, a drain may take %i s",
  async (heartbeatTimeoutSeconds, timeoutSeconds) => {
    const hooks = [
      { name: "our-drain", transition: "terminating", heartbeatTimeoutSeconds },
      { name: "our-setup", transition: "launching", heartbeatTimeoutSeconds: 7_200 },
    ] as const;
    const { config, stdout } = await (await existingCluster({ ...group(), hooks })).init(
      {},
      "--yes",
    );
    expect(config.groups[0]).toMatchObject({
      terminateHooks: ["drover-terminate"],
      drain: { timeoutSeconds },
    });
    expect(stdout).toContain("clients has another terminate hook, our-drain");
  },
);

describe("the last lines", () => {
  const summaryOf = (stdout: string) => /it will\n(.*?)\n\nNext:/s.exec(stdout)?.[1].split("\n");

  it("say what Drover will do", async () => {
    const { init } = await existingCluster(group());
    const { stdout } = await init({}, "--yes", "--alarm-email", "a@shop.test");
    expect(summaryOf(stdout)).toEqual([
      "  drain a node before Auto Scaling terminates it",
      "  drain a node after a Spot interruption warning, or when EC2 stops its instance",
      "  drain and replace a node for which EC2 has scheduled a retirement or maintenance, even with healing off",
      "  restart a service with one replica when it drains that node, unless the job deploys with a canary",
      "  keep the disks of an ended instance with local data in Recycle Bin for seven days",
      "  remove the nodes of terminated instances from the cluster",
      "  not yet restart a dead agent:",
      "      set heal.enabled: true for each group",
      "  not yet replace a node that stays unhealthy:",
      "      set heal.enabled: true for each group",
      "  not yet replace a node on which tasks crash or fail their checks:",
      "      set heal.enabled: true for each group",
      "      set heal.probeJob for each group: drover docs heal probe-a-node",
      "  not yet stop an instance refresh to a bad image:",
      "      clients: only a launch hook can stop that",
      "        drover docs join",
      "  tell somebody about a problem",
    ]);
  });

  it.each([false, true])(
    "name a group that protects all new instances: %s",
    async (protectsNewInstances) => {
      const { init } = await existingCluster({ ...group(), protectsNewInstances });
      const note =
        /not yet replace a node that stays unhealthy.*protects all new instances from scale-in/s;
      expect(note.test((await init()).stdout)).toBe(protectsNewInstances);
    },
  );

  it("say what is missing for the rest", async () => {
    const instances = ["i-0123456789abcdef0"];
    const { init, cluster } = await existingCluster({
      ...group(),
      instances,
      withoutNode: instances,
    });
    cluster.aws.autoScaling.group("clients").suspended.add("ReplaceUnhealthy");
    expect(summaryOf((await init()).stdout)?.join("\n")).toMatch(
      /not yet drain.*no terminate hook.*not yet restart.*Systems Manager does not reach.*not yet replace.*suspended: ReplaceUnhealthy.*not yet tell.*emails/s,
    );
  });
});
