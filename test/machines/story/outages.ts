import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { EC2 } from "@aws-sdk/client-ec2";
import { SQSClient } from "@aws-sdk/client-sqs";
import { expect } from "vitest";
import { sendDelayed } from "../../../core/clients/aws/sqs.ts";
import { readConfigFile } from "../../../core/contracts/config/file.ts";
import { CONFIG_FILE, HUB } from "../settings.ts";
import { addressOf, allocationOf, api, inService, on, run, until } from "./cluster.ts";
import { request, step, underRequests } from "./requests.ts";
import { awaitRebootedClient, reboot } from "./restarts.ts";
import {
  awaitReturn,
  awaitServices,
  expectNetworks,
  inTask,
  spreadReplicas,
  submit,
} from "./services.ts";

/** Templates with Nomad's default settings give up after five. relay's would then miss the deployment of hello. */
const OUTAGE_MINUTES = Number(process.env.OUTAGE_MINUTES ?? 6);
const PRODUCTS = ["nomad", "consul", "vault"];
const READER = "reader.nomad.hcl";

export function partition() {
  step(
    "a client that is cut off from the servers leaves within two minutes, and returns",
    async () => {
      const { NodeName: id } = await allocationOf("prometheus");
      const [cutOff] = (await inService()).filter((each) => each !== id);
      const address = await addressOf(cutOff);
      const servers = await Promise.all((await inService("servers")).map(addressOf));
      const firewall = (command: string) =>
        on(
          cutOff,
          `iptables ${command} INPUT -s ${servers} -j DROP; iptables ${command} OUTPUT -d ${servers} -j DROP`,
        );
      // The pool tolerates a fault for one minute instead of ten, so healing could replace the client before its return.
      await run("drover", "mode", "pause", "--direct");
      await firewall("-I");
      await until(async () => {
        const answers = await Promise.all(Array.from({ length: 12 }, () => request("relay")));
        expect(JSON.stringify(answers)).not.toMatch(new RegExp(`${address}\\b`));
      }, 120);
      const { failed } = await underRequests(() => pause(20_000));
      await firewall("-D");
      expect(failed).toEqual([]);
      await until(async () => {
        expect(await api("nomad", "nodes")).toContainEqual(
          expect.objectContaining({ Name: cutOff, Status: "ready" }),
        );
        expect(await api("consul", `health/node/${cutOff}`)).toContainEqual(
          expect.objectContaining({ CheckID: "serfHealth", Status: "passing" }),
        );
      });
      await run("drover", "mode", "act", "--direct");
      await awaitReturn(cutOff);
      await spreadReplicas();
      expect(await inService()).toContain(cutOff);
    },
    { failingSeconds: 120 },
  );
}

export function stoppedServers() {
  const store = (value: string) =>
    run("vault", "kv", "put", "-mount=secret", "default/reader/config", `value=${value}`);
  const awaitSecret = (value: string) =>
    until(async () => {
      const { NodeName } = await allocationOf("reader");
      expect(await inTask(NodeName, "reader", "cat /secrets/value")).toBe(value);
    }, 400);

  const onServers = async (script: string) =>
    Promise.all((await inService("servers")).map((id) => on(id, script)));
  let steady: string;
  let troubled: string;
  let containers: string[];
  let endsAt: number;

  step("no request fails while all are stopped", async () => {
    await store("old");
    const image = `-var=image=${process.env.REGISTRY}/test/busybox:1`;
    await run("nomad", "job", "run", "-detach", image, join(import.meta.dirname, READER));
    await awaitSecret("old");
    steady = (await allocationOf("reader")).NodeName;
    [troubled] = (await inService()).filter((id) => id !== steady);
    containers = await containersOn(steady);
    // Without their programs, Drover can't start them.
    await onServers(
      "systemctl stop nomad consul vault; chmod -x /usr/local/bin/{nomad,consul,vault}",
    );
    endsAt = Date.now() + OUTAGE_MINUTES * 60_000;
    await pause(60_000);
  });

  step(
    "meanwhile a task is killed, and only requests in flight fail",
    async () => {
      await on(troubled, "docker kill $(docker ps -q -f label=com.hashicorp.nomad.job_name=hello)");
      await until(() => inTask(troubled, "hello", "wget -qO- http://127.0.0.1:8080/health"));
    },
    { failingSeconds: 2 },
  );

  step(
    "meanwhile a client reboots, and requests fail only until the load balancer has dropped it",
    async () => {
      await reboot(troubled);
      await pause(30_000);
    },
    { failingSeconds: 30, traefiks: 1 },
  );

  step(
    "no request fails without that client, and no task restarts on the other",
    async () => {
      await pause(Math.max(30_000, endsAt - Date.now()));
      expect(await containersOn(steady)).toEqual(containers);
    },
    { traefiks: 1, timeout: (OUTAGE_MINUTES + 10) * 60_000 },
  );

  step("when the servers are back, the client serves again", async () => {
    await onServers("chmod +x /usr/local/bin/*; systemctl start consul nomad vault");
    await until(() => store("new"));
    await awaitRebootedClient(troubled);
    await awaitServers();
    expect(await containersOn(steady)).toEqual(expect.arrayContaining(containers));
    await spreadReplicas();
    await until(() => expectNetworks(troubled));
  });

  step("afterwards a changed secret arrives, and a deployment works", async () => {
    const { Version } = await api("nomad", "job/hello");
    await submit("hello", Version + 2);
    await until(async () => {
      const deployment = await api("nomad", "job/hello/deployment");
      expect(deployment).toMatchObject({ JobVersion: Version + 1, Status: "successful" });
    });
    await awaitSecret("new");
    await run("nomad", "job", "stop", "-purge", "-detach", "reader");
    await run("vault", "kv", "metadata", "delete", "-mount=secret", "default/reader/config");
    await spreadReplicas();
  });
}

export function lostServers() {
  step(
    "no request fails while all three servers are terminated and restored, and a task that had moved runs again",
    async () => {
      const Config = { image: `${process.env.REGISTRY}/test/busybox:1`, args: ["sleep", "3600"] };
      const Tasks = [{ Name: "moved", Driver: "docker", KillSignal: "SIGKILL", Config }];
      await api("nomad", "jobs", {
        Job: { ID: "moved", TaskGroups: [{ Name: "moved", Update: { MaxParallel: 0 }, Tasks }] },
      });
      const ended = await until(async () => (await allocationOf("moved")).ID);
      const awaitMoved = () =>
        until(async () => {
          expect(await api("nomad", `allocation/${ended}`)).toMatchObject({
            ClientStatus: "complete",
          });
          await inTask((await allocationOf("moved")).NodeName, "moved", "true");
        });
      await awaitSnapshots(await lastLaunchOfAServer());
      await takeSnapshots();
      await run("nomad", "alloc", "stop", "-detach", ended);
      await awaitMoved();
      const lost = await inService("servers");
      await new EC2().terminateInstances({ InstanceIds: lost });
      await until(async () => {
        expect((await inService("servers")).filter((id) => !lost.includes(id))).toHaveLength(3);
      }, 600);
      await awaitMoved();
      await run("nomad", "job", "stop", "-purge", "-detach", "moved");
      await until(async () => {
        for (const id of await inService())
          expect(await on(id, "docker ps")).not.toContain("moved");
      });
      await awaitServers();
    },
  );
}

/** Each with the time of its start. */
export async function containersOn(id: string): Promise<string[]> {
  return (
    await on(id, "docker inspect -f '{{.Name}} {{.State.StartedAt}}' $(docker ps -q) | sort")
  ).split("\n");
}

/** Waits until each product has three voters, and both clients have found them. */
export async function awaitServers() {
  await until(async () => {
    const voters = (servers) => servers.filter(({ Voter, voter }) => Voter ?? voter);
    expect(voters((await api("nomad", "operator/raft/configuration")).Servers)).toHaveLength(3);
    expect(voters((await api("consul", "operator/raft/configuration")).Servers)).toHaveLength(3);
    const { data } = await api("vault", "sys/storage/raft/configuration");
    expect(voters(data.config.servers)).toHaveLength(3);
    const registered = await api("consul", "health/service/nomad?passing");
    expect(new Set(registered.map(({ Node }) => Node.Node))).toEqual(
      new Set(await inService("servers")),
    );
    for (const id of await inService()) {
      const ask = "curl -fsS -m 5 --cacert /etc/nomad.d/tls/ca.pem";
      await on(id, `${ask} https://localhost:{4646,8501}/v1/status/leader --fail-early`);
    }
  }, 480);
  await awaitServices();
}

async function lastLaunchOfAServer() {
  const { Reservations } = await new EC2().describeInstances({
    InstanceIds: await inService("servers"),
  });
  const launches = Reservations.flatMap(({ Instances }) =>
    Instances.map(({ LaunchTime }) => +LaunchTime),
  );
  return Math.max(...launches);
}

/** Stands for the schedule. A restore loses the clients and allocations that are newer than its snapshots. */
export async function takeSnapshots() {
  const askedAt = Date.now();
  const queue = `${process.env.AWS_ENDPOINT_URL}/${readConfigFile(CONFIG_FILE).account}/snapshot-servers`;
  await sendDelayed(new SQSClient(), queue, { snapshots: PRODUCTS, failures: 0 }, 0);
  await awaitSnapshots(askedAt);
}

/** Waits until each product has a snapshot from after a moment. */
async function awaitSnapshots(after: number) {
  await until(async () => {
    for (const product of PRODUCTS) {
      const list = await fetch(`http://${HUB}/snapshots?versions&prefix=${product}`);
      const newest = /<LastModified>(.*?)</.exec(await list.text())?.[1];
      expect(Date.parse(newest), product).toBeGreaterThan(after);
    }
  }, 420);
}
