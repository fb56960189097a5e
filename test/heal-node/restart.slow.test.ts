import { describe, expect, it } from "vitest";
import { AwsError } from "../../local/aws/context.ts";
import { gateRow } from "../helpers/gate.ts";
import { observedCluster, withHealing } from "../helpers/observed.ts";
import { SHIPPED, WholeCluster } from "../helpers/whole-cluster.ts";

const attached = () => observedCluster({ edit: withHealing });
const restartedUnits = ({ aws }) =>
  aws.runCommand.list().flatMap(({ parameters }) => parameters.Units);

describe("an unhealthy Docker on all nodes", () => {
  it("is started, without the agents, if it has taken its containers with it", async () => {
    const world = await attached();
    const { nomad, aws, clock, cluster, instances } = world;
    for (const id of instances) {
      nomad.setDocker(cluster.nodeId(id), false);
      nomad.setFault(cluster.nodeId(id), { how: "driver" });
      for (const each of cluster.running(id)) nomad.failAllocation(each);
    }
    const { execute } = aws.runCommand;
    aws.runCommand.execute = (command) => {
      nomad.setDocker(cluster.nodeId(command.instanceId), true);
      nomad.setFault(cluster.nodeId(command.instanceId), undefined);
      return execute(command);
    };
    await clock.advance(600);
    expect(restartedUnits(world)).toEqual(["docker", "docker", "docker"]);
    expect(nomad.serving("web")).toHaveLength(3);
  });

  it("is left alone while its containers serve on a team's own machines", async () => {
    const world = await attached();
    for (const id of world.instances) world.nomad.setDocker(world.cluster.nodeId(id), false);
    await world.clock.advance(300);
    expect([restartedUnits(world), world.nomad.serving("web").length]).toEqual([[], 3]);
  });

  it("is restarted on Drover's machines, which have live restore", async () => {
    const world = await WholeCluster.deployed(SHIPPED.init().replace("minSize: 1", "minSize: 3"));
    world.nomad.registerJob({ id: "web", count: 3, memoryMb: 40_000 });
    await world.clock.advance(60);
    for (const id of world.serving()) world.nomad.setDocker(world.nodeId(id), false);
    await world.clock.advance(300);
    expect(restartedUnits(world)).toEqual(Array(3).fill("docker consul nomad"));
  });
});

describe("a restart that Systems Manager refuses", () => {
  const DENIED = new AwsError("AccessDeniedException", "not authorized");

  it.each(
    gateRow([
      [DENIED, ["SendCommand", "ListCommands"]],
      [new AwsError("UnsupportedPlatformType", "Windows"), ["SendCommand"]],
    ]),
  )("raises the alarm, and a replacement follows (%s)", async (error, actions) => {
    const { aws, clock, cluster, instances, alarms } = await attached();
    for (const action of actions) aws.faults.fail(`ssm:${action}`, error);
    await cluster.killAgent(instances[0], "nomad");
    await clock.advance(900);
    expect(aws.ec2.get(instances[0]).state).toBe("terminated");
    expect(alarms()).toContain("aws-refused");
  });

  it("is tried again", async () => {
    const { aws, nomad, clock, cluster, instances, history } = await attached();
    const [id] = instances;
    aws.faults.fail("ssm:SendCommand", DENIED);
    await cluster.killAgent(id, "nomad");
    await clock.until(() => history(id).join().includes("has refused the restart"), 300);
    aws.faults.heal();
    await clock.advance(420);
    expect(nomad.node(cluster.nodeId(id)).status).toBe("ready");
  });

  it.each([
    [DENIED, "incomplete"],
    [new AwsError("ThrottlingException", "Rate exceeded"), "done"],
  ])("fails an operator's run, unlike throttling (%s)", async (error, outcome) => {
    const { aws, clock, instances, run } = await attached();
    aws.faults.fail("ssm:SendCommand", error);
    clock.in(60, () => aws.faults.heal());
    const { finished } = await run("Restart Agents", { nodes: [instances[0]] });
    expect(finished.outcome).toBe(outcome);
  });
});
