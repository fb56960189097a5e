import { setTimeout as pause } from "node:timers/promises";
import { expect } from "vitest";
import { HUB } from "../settings.ts";
import { api, inService, members, nodeOf, on, run, runningAllocations, until } from "./cluster.ts";
import { awaitHistory } from "./replacements.ts";
import { runScript, untilAll } from "./scripts.ts";
import { shopClients, stepUnderOrders } from "./shop.ts";

/** What one task may add to the Docker daemon while CloudWatch is away, with lines of 100 bytes. */
const MAX_DAEMON_GROWTH_MB = 150;

/** Drover's own drains and restarts make no service worse. */
export function disruptions() {
  stepUnderOrders(
    "a replacement waits for a failing canary, and moves the good version",
    async () => {
      const { other } = await shopClients();
      const submit = (script: string) =>
        runScript("catalog", script, {
          job: { Type: "service" },
          group: { Count: 2, Update: { Canary: 1, AutoRevert: true, MinHealthyTime: 2e9 } },
          task: { KillSignal: "SIGKILL" },
        });
      const replicas = async () => (await runningAllocations()).filter(isOf("catalog"));
      await onlyOn(other, async () => {
        await submit("sleep 1d");
        await awaitDeployment("catalog", { Status: "successful" });
        // Nomad gives a moved replica the new version once it has collected the old version's deployment.
        const first = await replicas();
        for (const { ID } of first) await run("nomad", "alloc", "stop", "-detach", ID);
        await until(async () => {
          expect((await replicas()).map(({ ID }) => first.some((it) => it.ID === ID))).toEqual([
            false,
            false,
          ]);
        });
      });
      await until(async () => {
        await run("nomad", "system", "gc");
        expect(await api("nomad", "job/catalog/deployments")).toEqual([]);
      });
      const good = (await replicas()).map(({ ID }) => ({ ID }));
      await submit("false");
      const { ID } = await awaitDeployment("catalog", { JobVersion: 1, Status: "running" });

      await run("drover", "run", "replace-nodes", other, "--reason", "patching");
      await awaitHistory(other, /catalog .*could get version 1, whose canaries are not promoted/);
      expect((await nodeOf(other)).LastDrain).toBeNull();
      expect((await replicas()).filter(({ JobVersion }) => JobVersion === 0)).toMatchObject(good);

      await run("nomad", "deployment", "fail", "-detach", ID);
      await awaitEnd(other);
      expect(await replicas()).toMatchObject([{ JobVersion: 2 }, { JobVersion: 2 }]);
      await run("nomad", "job", "stop", "-purge", "-detach", "catalog");
    },
  );

  stepUnderOrders(
    "a replacement goes on past a chatty task that can't stop while CloudWatch is away, and names it",
    async ({ annotate }) => {
      const { other } = await shopClients();
      const daemonMb = async () => (await on(other, "ps -o rss= -C dockerd")) / 1_024;
      // The hub has the registry on the same port as CloudWatch.
      await on(other, "docker pull public.ecr.aws/docker/library/busybox:1.37");
      await on(
        other,
        `iptables -I OUTPUT -d ${HUB} -p tcp --dport 443 -j REJECT --reject-with tcp-reset`,
      );
      const before = await daemonMb();
      const burst = `yes $(printf %0100d 0) | head -n 500000; touch /local/written`;
      const script = `if [ \${node.unique.name} = ${other} ]; then ${burst}; fi; sleep 1d`;
      await onlyOn(other, async () => {
        await runScript("chatty", script, { job: { Type: "service" } });
        await awaitDeployment("chatty", { Status: "successful" });
      });
      const [{ ID }] = await untilAll("chatty", "running");
      await until(() => on(other, `test -e /opt/nomad/data/alloc/${ID}/main/local/written`));
      const growth = Math.round((await daemonMb()) - before);
      await annotate(`the Docker daemon has grown by ${growth} MB`);
      expect(growth).toBeLessThan(MAX_DAEMON_GROWTH_MB);

      await run("drover", "run", "replace-nodes", other, "--reason", "patching");
      await awaitEnd(other);
      await awaitHistory(other, /still running long after its kill timeout: chatty[;\n]/);
      await until(async () => {
        expect((await runningAllocations()).filter(isOf("chatty"))).toMatchObject([
          { NodeName: expect.not.stringContaining(other) },
        ]);
      });
      await run("nomad", "job", "stop", "-purge", "-detach", "chatty");
    },
  );

  stepUnderOrders("the restart of the only server's frozen Nomad restarts no task", async () => {
    const [server] = await inService("servers");
    const tasks = async () =>
      (await runningAllocations())
        .filter(({ DesiredStatus }) => DesiredStatus === "run")
        .map(({ ID, TaskStates }) => [ID, Object.values(TaskStates).map((each) => each.StartedAt)]);
    const mainPid = () => on(server, "systemctl show --value --property MainPID nomad");
    const [before, frozen] = [await tasks(), await mainPid()];
    const frozenAt = await on(server, `kill -STOP ${frozen}; date +%s`);
    await until(async () => expect(await mainPid()).not.toBe(frozen));
    await awaitHistory(server, /restart of nomad/);
    await until(tasks);
    // A client hears of lost allocations with its next heartbeat.
    await pause(20_000);
    expect(await on(server, `journalctl --unit nomad --since @${frozenAt}`)).not.toContain(
      "node TTL expired",
    );
    expect(await tasks()).toEqual(before);
  });
}

function isOf(job: string) {
  return ({ JobID }) => JobID === job;
}

function awaitDeployment(job: string, expected: object) {
  return until(async () => {
    const deployment = await api("nomad", `job/${job}/deployment`);
    expect(deployment).toMatchObject(expected);
    return deployment;
  });
}

/** Keeps the other clients ineligible meanwhile. */
async function onlyOn(id: string, place: () => Promise<unknown>) {
  const others = await Promise.all((await inService()).filter((each) => each !== id).map(nodeOf));
  for (const { ID } of others) await run("nomad", "node", "eligibility", "-disable", ID);
  await place();
  for (const { ID } of others) await run("nomad", "node", "eligibility", "-enable", ID);
}

/** Waits until a client is gone, and two others are in service. */
function awaitEnd(id: string) {
  return until(async () => {
    expect((await members()).map(({ InstanceId }) => InstanceId)).not.toContain(id);
    expect(await inService()).toHaveLength(2);
  }, 600);
}
