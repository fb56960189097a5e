import { readFileSync } from "node:fs";
import { expect, it } from "vitest";
import { withMode } from "../../core/contracts/stored/mode.ts";
import { CONTROL_ITEM } from "../../core/contracts/stored/table.ts";
import { gateRow } from "../helpers/gate.ts";
import { Servers } from "../helpers/servers.ts";

const PAGE = readFileSync(new URL("../../docs/alarms.md", import.meta.url), "utf8");
const [, RECIPE] = /If the servers are too small.*?```sh\n(.*?)```/s.exec(PAGE);

it.each(gateRow([3, 1]))(
  "the manual's recipe gives %i servers on which Nomad can't start a larger type, and keeps their data",
  async (count) => {
    const world = await Servers.started({ count });
    const { aws, clock, servers, group } = world;
    const { consul, nomad, vault } = servers.rafts;
    const ids = world.serverIds();
    for (const id of ids) {
      servers.damaged.add(id);
      nomad.stop(id);
    }
    await clock.advance(600);

    const COMMANDS = {
      "drover mode (\\w+)": (mode) =>
        world.table.put({ ...CONTROL_ITEM, ...withMode(world.table.get(CONTROL_ITEM), { mode }) }),
      "suspend-processes .*-processes (.*)": (names) =>
        aws.autoScaling.suspendProcesses(group.name, names.split(" ")),
      "resume-processes .*-processes (.*)": (names) =>
        aws.autoScaling.resumeProcesses(group.name, names.split(" ")),
      "stop-instances --instance-ids (.*)": (id) => aws.ec2.stop(id),
      "wait instance-stopped --instance-ids (.*)": (id) =>
        clock.until(() => aws.ec2.get(id).state === "stopped", 300),
      // The models have no instance types.
      "modify-instance-attribute --instance-id (\\S+)": (id) => servers.damaged.delete(id),
      "start-instances --instance-ids (.*)": (id) => aws.ec2.start(id),
    };
    const [before, forEach, after] = RECIPE.split("\n\n");
    const script = [before, ...ids.map((id) => forEach.replaceAll("INSTANCE", id)), after];
    for (const line of script.join("\n").match(/^\w.*/gm)) {
      const pattern = Object.keys(COMMANDS).find((each) => line.match(each));
      await COMMANDS[pattern](line.match(pattern)[1]);
      await clock.advance(90);
      if (count > 1) expect([consul.hasQuorum, vault.hasQuorum], line).toEqual([true, true]);
    }

    await world.settle();
    await clock.advance(900);
    expect(world.serverIds("InService")).toEqual(ids);
    expect([consul, nomad, vault].map(({ foundings }) => foundings)).toEqual([1, 1, 1]);
  },
);
