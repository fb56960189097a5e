// What the owner reads in ten incidents, in a created and in an attached cluster. Each lasts 70 minutes.
import { expect, it } from "vitest";
import { parse, stringify } from "yaml";
import { outsideGate } from "../helpers/gate.ts";
import { attached, created, NO_NOMAD, type Stage } from "../helpers/incidents.ts";
import { SHIPPED } from "../helpers/whole-cluster.ts";

interface Incident {
  /** @returns the owner's repair. */
  strike(stage: Stage): () => unknown;
  /** The cause and the repair, in the first mail and in each about an outage. Missing if no person is needed. */
  readonly first?: RegExp;
  readonly end?: RegExp;
  readonly hasThreeZones?: true;
  readonly isOnlyCreated?: true;
}

const SERVERS_BACK = /the servers: Drover can use them again/;
const TERMINATIONS = [
  "autoscaling:SetInstanceHealth",
  "autoscaling:TerminateInstanceInAutoScalingGroup",
];

const INCIDENTS: Record<string, Incident> = {
  "a bad image": {
    strike({ aws, setImage, hostOf, group }) {
      setImage(NO_NOMAD);
      aws.ec2.terminate(hostOf("wiki"));
      return () => {
        setImage();
        group.launchTemplate.pinned = ++group.launchTemplate.latest;
      };
    },
    first: /did not join.*ami-.*nomad\.service.*return to the former one.*:\n\ndrover history i-/s,
    end: /Only its next launch will show|A new machine has joined/,
  },
  "no capacity in EC2": {
    strike({ aws, group, hostOf }) {
      aws.autoScaling.setLacksCapacity(group.name);
      aws.ec2.terminate(hostOf("wiki"));
      return () => aws.autoScaling.setLacksCapacity(group.name, false);
    },
    first: /sufficient capacity.*more instance types/,
    end: /no longer below the desired capacity/,
  },
  "an expired token": {
    strike({ nomad, world }) {
      const tokens = nomad.access.all().filter(({ type }) => type === "client");
      const expire = (expiresAt?: Date) => tokens.map((each) => Object.assign(each, { expiresAt }));
      expire(world.clock.now());
      return expire;
    },
    first: /expired.*\/nomad-token/s,
    end: /is valid/,
  },
  "a cut network": {
    strike({ world, nomad }) {
      if (!world.servers) {
        const cut = (fault?: "away") =>
          [nomad, world.consul].map(({ faults }) => faults.set(fault));
        cut("away");
        return cut;
      }
      world.servers.unreachable.add(world.leader);
      return () => world.servers.unreachable.clear();
    },
    first: /^(?!.*leader).*Nomad does not answer.*security groups/s,
    end: SERVERS_BACK,
  },
  "no leader": {
    hasThreeZones: true,
    strike({ world, nomad }) {
      if (!world.servers) return stopFollowers(nomad);
      const stopped = world.serverIds().slice(1);
      for (const id of stopped) world.servers.rafts.nomad.stop(id);
      return () => stopped.map((id) => world.servers.rafts.nomad.start(id, 3));
    },
    first: /Nomad has no leader.*Bring a majority/,
    end: SERVERS_BACK,
  },
  "a sealed Vault": {
    isOnlyCreated: true,
    strike({ world }) {
      world.servers.sealed.add(world.leader);
      return () => world.servers.sealed.clear();
    },
    first: /- Vault is sealed\..*unseal it/,
    end: SERVERS_BACK,
  },
  "a pool at its maximum": {
    strike({ nomad }) {
      const scale = (count: number) => nomad.scaleJob(nomad.serving("wiki")[0].job, count);
      scale(5);
      return () => scale(1);
    },
    first: /maximum of 3.*wiki.*maxSize/,
    end: /maximum size no longer keeps a job waiting/,
  },
  "a bad release": {
    strike({ run }) {
      run("wiki", { image: "2", fault: "pull" });
      return () => run("wiki", { image: "3" });
    },
    first: /Failed to pull.*nomad job revert/s,
    end: /wiki: the outage is over/,
  },
  "a dead zone": {
    hasThreeZones: true,
    strike({ aws, world, group, hostOf }) {
      const { zone } = aws.ec2.get(hostOf("wiki"));
      const exhaust = (zones = []) => aws.autoScaling.setExhaustedZones(group.name, zones);
      exhaust([zone]);
      for (const { instanceId } of [...group.members.values()].filter(
        (each) => each.zone === zone,
      )) {
        void world.machines.find(instanceId).powerOff();
        aws.ec2.impair(instanceId, "system");
      }
      return exhaust;
    },
  },
  "a missing permission, and a dead agent": {
    strike({ aws, world, hostOf }) {
      for (const action of [...TERMINATIONS, "autoscaling:SetDesiredCapacity"])
        aws.faults.deny(action);
      world.breakAgent(hostOf("wiki"), "nomad");
      return () => aws.faults.heal();
    },
    first: /AWS has denied autoscaling:\w+ to the function.*Allow the action/,
    end: /No operation has waited for autoscaling:/,
  },
};

function stopFollowers({ servers }: Stage["nomad"]) {
  const names = servers.all.slice(1).map(({ name }) => name);
  for (const name of names) servers.kill(name);
  return () => names.map((name) => servers.start(name));
}

async function play({ strike, first, end }: Incident, stage: Stage): Promise<void> {
  const { run, group, mailsWithin } = stage;
  for (const id of ["wiki", "web", "api"].slice(0, group.desiredCapacity)) run(id);
  await stage.pass(3);
  const repair = strike(stage);
  const during = await mailsWithin(70);
  repair();
  const after = await mailsWithin(45);
  expect(stage.causes()).toEqual([]);
  if (!first) return expect([...during, ...after]).toEqual([]);

  const outages = during.filter((text) => /^.*(no healthy replica|short of replicas)/.test(text));
  for (const text of [during[0], ...outages]) expect(text).toMatch(first);
  expect(during.join()).not.toMatch(/Add capacity|suspended processes|no longer applies/);
  const subjects = during.map((text) => text.split("\n")[0]);
  expect(subjects).toEqual([...new Set(subjects)].filter((each) => each.startsWith("[shop] ")));
  expect(after.join()).not.toMatch(/Add capacity|: blocked by|: at its maximum/);
  expect(after.filter((text) => end.test(text))).toHaveLength(1);
}

const production = () =>
  stringify({
    ...parse(SHIPPED.production()),
    name: "shop",
    notifications: undefined,
    alarms: { emails: ["owner@shop.test"] },
  });

for (const [name, incident] of Object.entries(INCIDENTS)) {
  const ofCreated = () =>
    it(`${name}, created`, async () =>
      play(incident, await created(incident.hasThreeZones && production())));
  if (name === "a bad image") ofCreated();
  else outsideGate(ofCreated);
  if (!incident.isOnlyCreated)
    outsideGate(() => it(`${name}, attached`, async () => play(incident, await attached())));
}
