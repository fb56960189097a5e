import { EC2 } from "@aws-sdk/client-ec2";
import { expect } from "vitest";
import { cutPower } from "../hosts/hosts.ts";
import { CONFIG_FILE } from "../settings.ts";
import {
  activeVault,
  allocationOf,
  api,
  inService,
  members,
  on,
  run,
  until,
  untilPrinted,
} from "./cluster.ts";
import { awaitServers, containersOn } from "./outages.ts";
import { awaitReplacement } from "./replacements.ts";
import { step } from "./requests.ts";
import { awaitSpread, providers } from "./services.ts";

/** The repairs overlap, so these steps can only be repeated together. */
export function lostZone() {
  let leader: string;
  let powerless: string;

  // Requests fail until the load balancer has dropped the client.
  step(
    "replicas are back within a minute after the leader and a client have lost their power",
    async () => {
      const { Servers } = await api("nomad", "operator/raft/configuration");
      leader = Servers.find(({ Leader }) => Leader).Node.replace(".global", "");
      // Drover leaves the node of Prometheus to Nomad, because of its migrating disk.
      const { NodeName } = await allocationOf("prometheus");
      [powerless] = (await inService()).filter((id) => id !== NodeName);
      await Promise.all([leader, powerless].map(cutPower));
      await until(async () => {
        const checks = await api("consul", `health/node/${powerless}`);
        expect(
          checks.filter(({ CheckID, Status }) => CheckID === "serfHealth" && Status === "passing"),
        ).toEqual([]);
      });
      await until(async () => {
        for (const job of ["hello", "relay"]) expect(await providers(job), job).toHaveLength(2);
      }, 60);
      await until(async () => expect(await providers("prometheus")).toHaveLength(1));
    },
    { failingSeconds: 30, traefiks: 1 },
  );

  step(
    "after two servers are terminated, drover recover keeps a secret and a job of the last minute",
    async () => {
      const secret = ["-mount=secret", "default/late/config"];
      await until(() => run("vault", "kv", "put", ...secret, "value=late"));
      await api("consul", "kv/late", ["late"]);
      const Tasks = [{ Name: "late", Driver: "docker", Config: { image: "none" } }];
      await api("nomad", "jobs", {
        Job: { ID: "late", TaskGroups: [{ Name: "late", Count: 0, Tasks }] },
      });
      const [survivor] = (await inService("servers")).filter((id) => id !== leader);
      const lost = (await members("servers"))
        .map(({ InstanceId }) => InstanceId)
        .filter((id) => id !== survivor);
      // A server still votes while it shuts down, so Drover could remove both peers and keep the quorum.
      await Promise.all(lost.map(cutPower));
      await new EC2().terminateInstances({ InstanceIds: lost });
      await untilPrinted(
        /(?=.*drover recover)(?=.*Consul has no leader)(?=.*Vault has no leader)(?=.*Nomad has no leader)/s,
        "status",
      );

      await run("drover", "recover", "--config", CONFIG_FILE);
      await until(async () =>
        expect(await run("vault", "kv", "get", "-field=value", ...secret)).toBe("late"),
      );
      expect(await api("consul", "kv/late")).toMatchObject([{ Value: btoa('["late"]') }]);
      expect(await api("nomad", "job/late")).toMatchObject({ Stop: false });
      await run("nomad", "job", "stop", "-purge", "-detach", "late");
      await run("vault", "kv", "metadata", "delete", ...secret);
      await until(async () =>
        expect((await inService("servers")).filter((id) => !lost.includes(id))).toHaveLength(3),
      );
    },
    { traefiks: 1 },
  );

  step(
    "the client and a server whose full disk the doctor names are replaced; replicas spread out, and no other task restarts",
    async () => {
      const [survivor] = (await inService()).filter((id) => id !== powerless);
      const before = await containersOn(survivor);
      const id = await activeVault();
      await on(
        id,
        "fallocate -l $(($(df -B1 --output=avail /opt | tail -1) - 2 ** 24)) /fill; cat /dev/zero >>/fill || true",
      );
      await untilPrinted(new RegExp(`${id}.*disk`), "doctor", "--config", CONFIG_FILE);
      await until(async () => expect(await inService("servers")).not.toContain(id), 720);
      await awaitReplacement(powerless);
      await awaitServers();
      await awaitSpread();
      expect(before).toEqual(expect.arrayContaining(await containersOn(survivor)));
    },
  );
}
