import {
  DeleteSecurityGroupCommand,
  DeleteVpcEndpointsCommand,
  EC2Client,
  paginateDescribeNetworkInterfaces,
  paginateDescribeSecurityGroups,
  paginateDescribeVpcEndpoints,
  type Tag,
} from "@aws-sdk/client-ec2";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import type { Step } from "../steps.ts";
import { allOf, LONG_RETRY_CONFIG, unlessGone, waitUntil } from "./aws.ts";
import type { Stack } from "./stacks.ts";

/**
 * Finds resources that others have created in a stack's VPC, since EC2 refuses to delete a VPC that is in use.
 * @returns steps that delete those of GuardDuty's Runtime Monitoring, and a note that lists the rest.
 */
export async function planNetwork(
  stack: Stack,
  all: readonly Stack[],
): Promise<{ readonly steps: Step[]; readonly notes: string[] }> {
  const [vpcId] = stack.idsOf("AWS::EC2::VPC");
  if (!vpcId) return { steps: [], notes: [] };
  const ownIds = all.flatMap((each) =>
    ["VPCEndpoint", "SecurityGroup"].flatMap((type) =>
      each.idsOf(`AWS::EC2::${type}`, { orFailed: true }),
    ),
  );
  const client = openClient(EC2Client, LONG_RETRY_CONFIG);
  const foreign = await findForeign(client, vpcId, ownIds).catch((error: Error) => {
    if (error.name === "UnauthorizedOperation") return [];
    throw error;
  });
  const steps = foreign.flatMap(({ title, run }) =>
    run ? { title: `Delete GuardDuty's ${title}`, run } : [],
  );
  const others = foreign.flatMap(({ title, run }) => (run ? [] : `\n  ${title}`));
  const note = `${stack.name} can't be deleted until you have removed these from ${vpcId}:${others.join("")}`;
  return { steps, notes: others.length > 0 ? [note] : [] };
}

interface ForeignResource {
  readonly title: string;
  /** Deletes the resource. Set only for GuardDuty's resources. */
  readonly run?: () => Promise<void>;
}

async function findForeign(
  client: EC2Client,
  vpcId: string,
  ownIds: readonly string[],
): Promise<ForeignResource[]> {
  // Each paginator needs its own input object, since it writes its token into the input.
  const inVpc = () => ({ Filters: [{ Name: "vpc-id", Values: [vpcId] }] });
  const [endpoints, groups, interfaces] = await Promise.all([
    allOf(paginateDescribeVpcEndpoints({ client }, inVpc()), (page) => page.VpcEndpoints),
    allOf(paginateDescribeSecurityGroups({ client }, inVpc()), (page) => page.SecurityGroups),
    allOf(paginateDescribeNetworkInterfaces({ client }, inVpc()), (page) => page.NetworkInterfaces),
  ]);
  const found: ForeignResource[] = [];
  for (const { VpcEndpointId: id = "", ServiceName, State = "", Tags } of endpoints) {
    if (ownIds.includes(id) || /^delet/i.test(State)) continue;
    const run = () => deleteEndpoint(client, id);
    found.push({ title: `endpoint ${id} (${ServiceName})`, ...(isOfGuardDuty(Tags) && { run }) });
  }
  for (const { GroupId: id = "", GroupName, Tags } of groups) {
    if (ownIds.includes(id) || GroupName === "default") continue;
    const run = () => deleteGroup(client, id);
    found.push({
      title: `security group ${id} (${GroupName})`,
      ...(isOfGuardDuty(Tags) && { run }),
    });
  }
  // A network interface does not name its stack, so its security groups decide whether it is Drover's.
  for (const { NetworkInterfaceId, InterfaceType, Description, Groups = [] } of interfaces) {
    if (
      InterfaceType === "vpc_endpoint" ||
      Groups.every(({ GroupId = "" }) => ownIds.includes(GroupId))
    )
      continue;
    found.push({
      title: `network interface ${NetworkInterfaceId} (${Description || InterfaceType})`,
    });
  }
  return found;
}

function isOfGuardDuty(tags: readonly Tag[] = []): boolean {
  return tags.some(({ Key, Value }) => Key === "GuardDutyManaged" && Value === "true");
}

async function deleteEndpoint(client: EC2Client, id: string): Promise<void> {
  const response = await client
    .send(new DeleteVpcEndpointsCommand({ VpcEndpointIds: [id] }))
    .catch(unlessGone);
  const { Code, Message } = response?.Unsuccessful?.[0]?.Error ?? {};
  if (Code && !Code.endsWith("NotFound")) throw new UserError(`${id} is not deleted: ${Message}`);
}

/** The interfaces of a deleted endpoint hold its security group for some minutes. */
function deleteGroup(client: EC2Client, GroupId: string): Promise<void> {
  return waitUntil(`releasing ${GroupId}`, 15, async () => {
    try {
      await client.send(new DeleteSecurityGroupCommand({ GroupId })).catch(unlessGone);
      return true;
    } catch (error) {
      if ((error as Error).name === "DependencyViolation") return false;
      throw error;
    }
  });
}
