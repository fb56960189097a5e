import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { afterAll, beforeAll, beforeEach, expect, it, vi } from "vitest";
import { checkScaling, checkZones } from "../../cli/doctor/scaling.ts";
import { listGroups } from "../../core/clients/aws/auto-scaling.ts";
import { Group } from "../../core/contracts/config/groups.ts";
import { startAwsFace } from "../../local/aws/http.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { VirtualClock } from "../../local/clock.ts";

const aws = new AwsModel({ clock: new VirtualClock() });
let face: Awaited<ReturnType<typeof startAwsFace>>;

beforeAll(async () => {
  face = await startAwsFace(aws, { port: 0, accessKeyId: "test" });
});
afterAll(() => face.close());

// Stubs are reset before each test.
beforeEach(() => {
  vi.stubEnv("AWS_ENDPOINT_URL", face.endpoint);
  vi.stubEnv("AWS_REGION", aws.region);
  vi.stubEnv("AWS_ACCESS_KEY_ID", "test");
  vi.stubEnv("AWS_SECRET_ACCESS_KEY", "test");
});

it("the doctor finds what else sets the size of a group with capacity", async () => {
  const { policies, scheduledActions } = aws.autoScaling.createGroup({ name: "batch" });
  const group = Group.parse({ name: "batch", capacity: {} });
  policies.push(
    { PolicyName: "off", Enabled: false },
    {
      PolicyName: "forecast",
      PredictiveScalingConfiguration: { Mode: "ForecastOnly", MetricSpecifications: [] },
    },
  );
  scheduledActions.push({ ScheduledActionName: "morning", MinSize: 5 });
  expect(await checkScaling(group)).toMatchObject([{ state: "ok" }]);

  policies.push({ PolicyName: "cpu at 70", Enabled: true });
  scheduledActions.push({ ScheduledActionName: "night", DesiredCapacity: 0 });
  expect(await checkScaling(group)).toMatchObject([
    { state: "wrong", fix: expect.stringMatching(/delete-policy .* --policy-name "cpu at 70"$/) },
    { state: "wrong", fix: expect.stringMatching(/delete-scheduled-action .*-name night$/) },
  ]);
  aws.autoScaling.group("batch").desiredCapacityType = "vcpu";
  expect(await checkScaling(group)).toMatchObject([
    { text: expect.stringContaining("weighted units") },
  ]);
  expect(await checkScaling(Group.parse({ name: "batch" }))).toEqual([]);
});

it.each([
  ["attached", { zones: "ab", nodes: "ab" }, /suspend-processes .* AZRebalance$/],
  ["one-zone", { zones: "a", nodes: "aa" }, undefined],
  ["created", { zones: "ab", nodes: "aa", cluster: {} }, undefined],
  ["even", { zones: "ab", nodes: "abb", isSuspended: true }, undefined],
  ["uneven", { zones: "abc", nodes: "abb", isSuspended: true }, /replace-nodes SECOND /],
  ["weighted", { zones: "abc", nodes: "abb", isSuspended: true, unit: "vcpu" }, undefined],
])("the doctor's note on the zones of the group %s", async (name, shape, fix) => {
  const instances = [...shape.nodes].map((zone) => ({ zone }));
  const group = aws.autoScaling.createGroup({ name, zones: [...shape.zones], instances });
  group.desiredCapacityType = shape.unit;
  if (shape.isSuspended) aws.autoScaling.suspendProcesses(name, ["AZRebalance"]);
  const [, second] = group.members.keys();
  const [described] = await listGroups(new AutoScalingClient({}), [name]);
  const found = checkZones(described, shape);
  expect(found.map((each) => [each.state, each.fix.replace(second, "SECOND")])).toEqual(
    fix ? [["ok", expect.stringMatching(fix)]] : [],
  );
});
