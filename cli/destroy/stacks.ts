import {
  CloudFormationClient,
  DeleteStackCommand,
  DescribeStacksCommand,
  GetTemplateCommand,
  paginateDescribeStacks,
  paginateListStackResources,
  type StackResourceSummary,
} from "@aws-sdk/client-cloudformation";
import {
  DescribeEventBusCommand,
  EventBridgeClient,
  ListEventBusesCommand,
} from "@aws-sdk/client-eventbridge";
import { tryParseJson } from "../../core/clients/stored-token.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import { STACKS } from "../../core/contracts/names.ts";
import { UserError } from "../../views/errors.ts";
import { openClient } from "../../views/sources/aws.ts";
import { liftProtection } from "../deploy/stack-status.ts";
import { allOf, LONG_RETRY_CONFIG, unlessGone, waitUntil } from "./aws.ts";

/** A stack of Drover's that exists. */
export interface Stack {
  readonly name: string;
  /** Unlike the name, the id is never reused by a later stack. */
  readonly id: string;
  readonly status: string;
  /**
   * The physical ids of the stack's resources of a type, such as `AWS::IAM::Role`.
   * @param options `orFailed` includes resources whose creation has failed. They are left out by default, since the
   * creation may have failed because somebody else's resource has that name.
   */
  idsOf(type: string, options?: { readonly orFailed: boolean }): string[];
}

/** Drover's stacks in the account and Region. */
export interface Stacks {
  /** This deployment's stacks, in deletion order: dependents first. */
  readonly own: readonly Stack[];
  /** The template of each other deployment's stack Automation, by the deployment's name. */
  readonly others: ReadonlyMap<string, string>;
}

/** How the descriptions of Drover's stacks and buses begin, in every release. */
const DESCRIPTION_PREFIX = "Drover: ";

/** The stacks that a deployment can have if it is attached to an existing cluster instead of creating one. */
const ATTACHED_CLUSTER_STACKS = ["automation", "platform"];

/**
 * Finds the stacks by name and description, which includes stacks that the file no longer needs.
 * @throws {UserError} if the deployment can't be removed now, or not by this command.
 */
export async function findStacks({ name, cluster }: Config, file: string): Promise<Stacks> {
  const all = await readStacks(name);
  const parts = all.filter(({ deployment }) => deployment === name).map(({ part }) => part);
  // `drover init` suggests the same name for attached and created clusters, so check that the file is of the deployed kind. A
  // created cluster keeps its stack Foundation for as long as it has its stack Automation.
  const isAttached = parts.includes("automation") && !parts.includes("foundation");
  const isCreated = parts.some((part) => !ATTACHED_CLUSTER_STACKS.includes(part));
  if (cluster ? isAttached : isCreated) {
    const kinds = ["attaches to an existing cluster", "has a cluster of its own"];
    const [ofFile, deployed] = cluster ? kinds.toReversed() : kinds;
    throw new UserError(
      `nothing was changed: ${file} ${ofFile}, but the deployed ${name} ${deployed}. Pass the right --config`,
    );
  }
  const own: Stack[] = [];
  for (const part of Object.keys(STACKS).toReversed()) {
    const found = all.find((each) => each.deployment === name && each.part === part);
    if (!found) continue;
    const { id, status } = found;
    const stack = `${name}-${part}`;
    if (/^(UPDATE|IMPORT|ROLLBACK)_.*IN_PROGRESS$/.test(status)) {
      throw new UserError(
        `nothing was changed: ${stack} is in ${status}. Run the command again when that operation has ended`,
      );
    }
    const resources = await readResources(id);
    const idsOf: Stack["idsOf"] = (type, options) =>
      resources
        .filter((each) => each.ResourceType === type && each.ResourceStatus !== "DELETE_COMPLETE")
        .filter((each) => options?.orFailed || each.ResourceStatus !== "CREATE_FAILED")
        .flatMap(({ PhysicalResourceId }) => PhysicalResourceId || []);
    own.push({ name: stack, id, status, idsOf });
  }
  if (!parts.includes("automation")) await refuseConstruct(name);
  const others = all.filter(({ deployment }) => deployment !== name);
  return {
    own,
    others: new Map(others.map((each) => [each.deployment, each.template])),
  };
}

interface ListedStack extends Pick<Stack, "id" | "status"> {
  readonly deployment: string;
  readonly part: string;
  readonly template: string;
}

/** All stacks of one deployment, and the stack Automation of every other deployment. */
async function readStacks(name: string): Promise<ListedStack[]> {
  const client = openClient(CloudFormationClient, LONG_RETRY_CONFIG);
  const stacks = await allOf(paginateDescribeStacks({ client }, {}), (page) => page.Stacks);
  const listed: ListedStack[] = [];
  for (const { StackName = "", StackId: id = "", StackStatus: status = "" } of stacks) {
    const [, deployment = "", part = ""] = /^(.*)-(\w+)$/.exec(StackName) ?? [];
    const isCandidate = deployment === name ? part in STACKS : part === "automation";
    // A stack in review has neither a template nor resources.
    if (!isCandidate || status === "REVIEW_IN_PROGRESS") continue;
    const { TemplateBody: template = "" } = await client.send(
      new GetTemplateCommand({ StackName }),
    );
    // Check the description, since the user's own stack may also be called NAME-network.
    if (!String(Object(tryParseJson(template)).Description).startsWith(DESCRIPTION_PREFIX))
      continue;
    listed.push({ deployment, part, id, status, template });
  }
  return listed;
}

function readResources(StackName: string): Promise<StackResourceSummary[]> {
  const client = openClient(CloudFormationClient, LONG_RETRY_CONFIG);
  const pages = paginateListStackResources({ client }, { StackName });
  return allOf(pages, (page) => page.StackResourceSummaries);
}

/**
 * Refuses to remove a deployment whose bus exists without the stack Automation. Such a deployment is a construct in the
 * user's own CDK app, and its data is still in use.
 */
async function refuseConstruct(Name: string): Promise<void> {
  const command = new DescribeEventBusCommand({ Name });
  const bus = await openClient(EventBridgeClient, LONG_RETRY_CONFIG)
    .send(command)
    .catch(unlessGone);
  if (!bus?.Description?.startsWith(DESCRIPTION_PREFIX)) return;
  throw new UserError(
    `nothing was changed: ${Name} is deployed by a CDK app of your own. Remove it there, and then run this command again for the data that remains`,
  );
}

/** The names of all deployments in the account and Region, also of those that are constructs in an app of the user's. */
export async function listDeployments(NextToken?: string): Promise<string[]> {
  const page = await openClient(EventBridgeClient, LONG_RETRY_CONFIG).send(
    new ListEventBusesCommand({ NextToken }),
  );
  const buses = (page.EventBuses ?? []).filter((bus) =>
    bus.Description?.startsWith(DESCRIPTION_PREFIX),
  );
  const rest = page.NextToken ? await listDeployments(page.NextToken) : [];
  return [...buses.flatMap(({ Name }) => Name ?? []), ...rest];
}

/** CloudFormation waits for Lambda to release its network interfaces, which can take most of an hour. */
const DELETE_MINUTES = 90;

/** The first reads after `DeleteStack` can still show the former status, which may be an earlier failure. */
const STALE_READS = 3;

/** Auto Scaling deletes these resources with their group, even if CloudFormation reports that their deletion has failed. */
const GONE_WITH_GROUP = ["AWS::AutoScaling::ScalingPolicy", "AWS::AutoScaling::WarmPool"];

/** Lifts the termination protection, and deletes the stack. @throws {UserError} with the resources that stay, and why. */
export async function deleteStack({ name, id: StackName, status }: Stack): Promise<void> {
  const client = openClient(CloudFormationClient, LONG_RETRY_CONFIG);
  const describe = async () =>
    (await client.send(new DescribeStacksCommand({ StackName }))).Stacks?.[0];
  await liftProtection(StackName, client);
  if (status !== "DELETE_IN_PROGRESS") await client.send(new DeleteStackCommand({ StackName }));
  let hasRetried = false;
  let reads = 0;
  await waitUntil(`deleting ${name}`, DELETE_MINUTES, async () => {
    const { StackStatus = "", StackStatusReason } = (await describe()) ?? {};
    if (StackStatus === "DELETE_COMPLETE") return true;
    if (StackStatus.endsWith("_IN_PROGRESS") || ++reads <= STALE_READS) return false;
    const failed = (await readResources(StackName)).filter(
      ({ ResourceStatus }) => ResourceStatus === "DELETE_FAILED",
    );
    const RetainResources = failed
      .filter(({ ResourceType = "" }) => GONE_WITH_GROUP.includes(ResourceType))
      .flatMap(({ LogicalResourceId }) => LogicalResourceId ?? []);
    if (RetainResources.length > 0 && !hasRetried) {
      hasRetried = true;
      reads = 0;
      await client.send(new DeleteStackCommand({ StackName, RetainResources }));
      return false;
    }
    // The list can be empty: a stack whose export is in use returns to its former status without a failed resource.
    const reasons = failed.map(
      (each) => `\n  ${each.PhysicalResourceId}: ${each.ResourceStatusReason}`,
    );
    throw new UserError(
      `${name} is not deleted: ${StackStatusReason ?? StackStatus}${reasons.join("")}`,
    );
  });
}
