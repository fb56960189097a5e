import {
  type AutoScalingClient,
  type AutoScalingGroup,
  paginateDescribeWarmPool,
  type Instance as SdkMember,
} from "@aws-sdk/client-auto-scaling";
import {
  type EC2Client,
  type Filter,
  paginateDescribeSpotInstanceRequests,
  type Instance as SdkInstance,
} from "@aws-sdk/client-ec2";
import { paginateDescribeInstanceInformation, type SSMClient } from "@aws-sdk/client-ssm";
import {
  describeHooks,
  listGroups,
  putTerminateHook,
  readFailedLaunch,
  runningRefresh,
} from "../../../core/clients/aws/auto-scaling.ts";
import {
  GROUP_TAG,
  IMPAIRED,
  listInstances,
  listStatuses,
  readConsole,
  readImageDates,
  readInstance,
  readStatus,
} from "../../../core/clients/aws/ec2.ts";
import { readScalingGroup } from "../../../core/clients/aws/scaling-group.ts";
import { sdkCall } from "../../../core/clients/aws/sdk.ts";
import { TtlCache } from "../../../core/clients/cache.ts";
import type { GroupInstance } from "../../../core/cluster/ports/aws.ts";
import { type GroupName, InstanceId } from "../../../core/contracts/ids.ts";
import { isInService, isTerminating } from "../../../core/contracts/lifecycle.ts";
import type { Clock } from "../../../core/engine/ports/index.ts";
import type {
  MarkedInstance,
  SurveyedGroup,
  SweepGroupsClient,
  SweepInstancesClient,
  SweepPorts,
} from "../ports.ts";

/** Auto Scaling's groups with all their instances. */
export function createSweepGroupsClient(client: AutoScalingClient): SweepGroupsClient {
  return {
    async groups(names) {
      const groups: SurveyedGroup[] = [];
      for (const group of await listGroups(client, names)) {
        groups.push(await readGroup(client, group));
      }
      return groups;
    },
    hooks: (group) => describeHooks(client, group),
    putTerminateHook: (group, hook) => putTerminateHook(client, group, hook),
    whyNotLaunched: (group, since) => readFailedLaunch(client, group, since),
    async isRefreshing(group) {
      const { Status } = (await runningRefresh(client, group)) ?? {};
      return Status === "Pending" || Status === "InProgress";
    },
  };
}

async function readGroup(
  client: AutoScalingClient,
  described: AutoScalingGroup,
): Promise<SurveyedGroup> {
  const { Instances = [], MaxSize, Status, WarmPoolConfiguration: warmPool } = described;
  const { name, desiredCapacity: desired, maxSize } = readScalingGroup(described);
  const pooled = warmPool ? await readWarmPool(client, name) : [];
  // An instance that is moving between the warm pool and the group can be in both lists.
  const members = new Map(
    [...pooled, ...Instances].map((each) => {
      const member = readMember(name, each);
      return [member.instanceId, member];
    }),
  );
  const capacityOf = (counts: (member: GroupInstance) => boolean): number =>
    Instances.filter((each) => counts(readMember(name, each)) && each.HealthStatus !== "Unhealthy")
      .length;
  return {
    name,
    members: [...members.values()],
    desired,
    serving: capacityOf(isInService),
    launched: capacityOf((member) => !isTerminating(member)),
    maxSize,
    isClosed: MaxSize === 0 || Boolean(Status),
  };
}

async function readWarmPool(client: AutoScalingClient, name: GroupName): Promise<SdkMember[]> {
  return sdkCall("auto-scaling", "autoscaling:DescribeWarmPool", async () => {
    const pages = paginateDescribeWarmPool({ client }, { AutoScalingGroupName: name });
    return (await Array.fromAsync(pages)).flatMap(({ Instances = [] }) => Instances);
  });
}

function readMember(
  group: GroupName,
  { InstanceId: id, LifecycleState }: SdkMember,
): GroupInstance {
  return { instanceId: InstanceId.parse(id), group, lifecycleState: LifecycleState ?? "unknown" };
}

/** Image ages are measured in days, so the result can be cached. */
const IMAGES_TTL_SECONDS = 900;

/** The images of instances. For a deleted image, the instance's launch time serves as the date, since the image is no newer. */
export function createImageSurvey(client: EC2Client, clock: Clock): SweepPorts["images"] {
  const oldest = new TtlCache(clock, IMAGES_TTL_SECONDS, async (group) => {
    const states = [{ Name: "instance-state-name", Values: UP }];
    const instances = await listInstances(client, `tag:${GROUP_TAG}`, [group], states, (it) => it);
    const dates = await readImageDates(
      client,
      new Set(instances.flatMap((it) => it.ImageId ?? [])),
    );
    const images = instances.map(({ ImageId: id = "", LaunchTime = clock.now() }) => ({
      id,
      date: dates.get(id) ?? LaunchTime,
    }));
    return images.sort((a, b) => a.date.getTime() - b.date.getTime())[0];
  });
  return { oldestIn: (group) => oldest.get(group) };
}

const NOT_RUNNING = ["shutting-down", "terminated", "stopping", "stopped"];
const UP = ["pending", "running"];

/** EC2's instances. */
export function createSweepInstancesClient(client: EC2Client): SweepInstancesClient {
  return {
    notRunning(groups) {
      const states = [{ Name: "instance-state-name", Values: NOT_RUNNING }];
      return listInstances(client, `tag:${GROUP_TAG}`, groups, states, readInstance);
    },
    byId: (ids) => listInstances(client, "instance-id", ids, [], readInstance),
    consoleOutput: (id) => readConsole(client, id),
    async addressesInUse(addresses) {
      const states = [{ Name: "instance-state-name", Values: UP }];
      const found = await listInstances(
        client,
        "private-ip-address",
        addresses,
        states,
        (instance) => ({ id: InstanceId.parse(instance.InstanceId), own: readAddresses(instance) }),
      );
      const users = addresses.map(
        (address) =>
          [address, found.flatMap(({ id, own }) => (own.includes(address) ? id : []))] as const,
      );
      return new Map(users.filter(([, ids]) => ids.length > 0));
    },
    async impairedOrScheduled() {
      const found = await Promise.all(STATUS_FILTERS.map((filter) => listStatuses(client, filter)));
      const all = new Map(found.flat().map((each) => [each.InstanceId, each]));
      return [...all.values()].map(readStatus);
    },
    markedForInterruption: () => listMarked(client),
  };
}

/** All addresses of all network interfaces: a server may use any of them. */
function readAddresses({ PrivateIpAddress, NetworkInterfaces = [] }: SdkInstance): string[] {
  const more = NetworkInterfaces.flatMap(({ PrivateIpAddresses = [] }) =>
    PrivateIpAddresses.map((each) => each.PrivateIpAddress),
  );
  return [PrivateIpAddress, ...more].filter((address) => address !== undefined);
}

/** The status of a Spot request in the two minutes before EC2 interrupts the instance. */
const MARKED = ["marked-for-termination", "marked-for-stop"];

function listMarked(client: EC2Client): Promise<MarkedInstance[]> {
  return sdkCall("ec2", "ec2:DescribeSpotInstanceRequests", async () => {
    const Filters = [{ Name: "status-code", Values: MARKED }];
    const pages = paginateDescribeSpotInstanceRequests({ client }, { Filters });
    const found = await Array.fromAsync(pages, (page) => page.SpotInstanceRequests ?? []);
    return found.flat().flatMap(({ InstanceId: id, SpotInstanceRequestId: requestId, Status }) => {
      const markedAt = Status?.UpdateTime;
      return id && requestId && markedAt ? [{ id: InstanceId.parse(id), requestId, markedAt }] : [];
    });
  });
}

/** Failing status checks and scheduled events. */
const STATUS_FILTERS: readonly Filter[] = [
  ...IMPAIRED,
  {
    Name: "event.code",
    Values: [
      "instance-reboot",
      "system-reboot",
      "system-maintenance",
      "instance-retirement",
      "instance-stop",
    ],
  },
];

/** The maximum page size of DescribeInstanceInformation. */
const MACHINES_PER_PAGE = 50;
/** Machines that no longer exist can be listed for weeks, so the list may be long. */
const MAX_PAGES = 40;

/** Machines whose SSM agent no longer reports to Systems Manager. */
export function createAgentSurvey(client: SSMClient): SweepPorts["agents"] {
  return {
    silent: () =>
      sdkCall("ssm", "ssm:DescribeInstanceInformation", async () => {
        const found: InstanceId[] = [];
        const Filters = [{ Key: "PingStatus", Values: ["ConnectionLost"] }];
        const pages = paginateDescribeInstanceInformation(
          { client, pageSize: MACHINES_PER_PAGE },
          { Filters },
        );
        let read = 0;
        for await (const { InstanceInformationList = [] } of pages) {
          found.push(...InstanceInformationList.map((each) => InstanceId.parse(each.InstanceId)));
          if (++read === MAX_PAGES) break;
        }
        return found;
      }),
  };
}
