import { execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, it, onTestFinished } from "vitest";
import { callerJob } from "../../../cli/verify/jobs.ts";
import { INSTANCE_ID_ATTRIBUTE } from "../../../core/clients/nomad/nodes.ts";
import { drover } from "../in-process.ts";
import { startDrills } from "./world.ts";

const CONSUL = "consul: { address: https://consul.example.internal:8501 }\n";

/** The drills' cluster, as the owner of an existing one describes it. */
async function attached(more = "") {
  const drills = await startDrills();
  const file = readFileSync("examples/attach.yaml", "utf8")
    .replaceAll("123456789012", drills.world.aws.account)
    .replace("name: drover", "name: drill")
    .replace("mode: observe", "mode: act")
    .replace("- name: nomad-clients", "- name: drill-default");
  writeFileSync(drills.environment.DROVER_CONFIG_FILE, `${file}\n${more}`);
  if (!more) delete drills.environment.CONSUL_HTTP_ADDR;
  return drills;
}

/** Leaves the nodes nothing but their host's name, and no instance id in their attributes or metadata. */
function nameAfterHosts(world): void {
  for (const id of world.serving()) {
    const node = world.nomad.node(world.nodeId(id));
    node.name = `ip-${world.aws.ec2.get(id).privateIpAddress.replaceAll(".", "-")}`;
    const { [INSTANCE_ID_ATTRIBUTE]: _id, ...attributes } = node.attributes;
    Object.assign(node, { attributes, meta: {} });
  }
}

it.each([
  ["scale-in", "with Consul", CONSUL],
  ["scale-in", "without Consul", ""],
  ["power-loss", "without Consul", ""],
])("the drill %s runs beside an existing cluster %s", async (name, _, more) => {
  const { drill } = await attached(more);
  const { code, text, ended } = await drill(name, "--yes");
  expect({ code, ended: ended.length }, text).toEqual({ code: 0, ended: 1 });
  expect(text).toMatch(/ of \d\d+ requests failed/);
});

it("a drill recognizes nodes that are named after their hosts", async () => {
  const { drill, world } = await attached();
  nameAfterHosts(world);
  const { code, text, ended } = await drill("scale-in", "--yes");
  expect({ code, ended: ended.length }, text).toEqual({ code: 0, ended: 1 });
});

it("verify --disrupt replaces such a node without Consul", async () => {
  const { world, environment } = await attached();
  nameAfterHosts(world);
  const before = world.serving();
  const { code, stdout } = await drover(["verify", "--disrupt", "--yes"], environment);
  expect(stdout).toMatch(
    /ok +Nomad service: .*\nok +replacement: i-\w+ was replaced; 0 of \d\d+ requests/,
  );
  expect(code).toBe(0);
  expect(world.serving().filter((id) => before.includes(id))).toHaveLength(before.length - 1);
});

describe("the script that calls a service from Nomad's registry", () => {
  /** @returns a function that runs the script once, with these addresses listed and these answering. */
  function caller() {
    const folder = mkdtempSync(join(tmpdir(), "drover-caller-"));
    onTestFinished(() => rmSync(folder, { recursive: true }));
    const [{ Config, Env }] = callerJob({ id: "web", config: {}, options: {} }, []).TaskGroups[0]
      .Tasks;
    const script = Config.args[1]
      .replaceAll("/local", folder)
      .replace("seq 7200", "seq 1")
      .replace("sleep 1", ":");
    writeFileSync(join(folder, "wget"), '#!/bin/sh\n[ "$2" = "http://$UP/" ] && echo web', {
      mode: 0o755,
    });
    return (listed: string[], UP: string) => {
      writeFileSync(join(folder, "found"), listed.map((each) => `${each}\n`).join(""));
      const env = { ...Env, UP, PATH: `${folder}:${process.env.PATH}` };
      return execFileSync("sh", ["-c", script], { env, encoding: "utf8" }).trim();
    };
  }

  it("skips replicas that are still starting", () => {
    const starting = Array.from({ length: 30 }, (_, port) => `new:${port}`);
    expect(caller()([...starting, "old:1"], "old:1")).toBe("passed");
  });

  it("fails if a listed replica has stopped answering, or none answers", () => {
    const call = caller();
    expect(call(["old:1"], "old:1")).toBe("passed");
    expect(call(["old:1"], "")).toBe("no answer from old:1");
    expect(call([], "")).toMatch(/^Nomad lists no replica/);
  });
});
