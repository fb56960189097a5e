import { AutoScalingClient } from "@aws-sdk/client-auto-scaling";
import { EC2Client } from "@aws-sdk/client-ec2";
import { EventBridgeClient } from "@aws-sdk/client-eventbridge";
import { SQSClient } from "@aws-sdk/client-sqs";
import { SSMClient } from "@aws-sdk/client-ssm";
import { createAutoScaling } from "../../core/clients/aws/auto-scaling.ts";
import { redrive } from "../../core/clients/aws/dead-letters.ts";
import { putEvent } from "../../core/clients/aws/event-bridge.ts";
import { createFailedLaunches } from "../../core/clients/aws/failed-launches.ts";
import { createGroupSizes, readScalingPolicies } from "../../core/clients/aws/group-sizes.ts";
import { createDataInventory } from "../../core/clients/aws/local-data.ts";
import { createGroups } from "../../core/clients/aws/outdated.ts";
import { createControl, createNodes, readModeItem } from "../../core/clients/aws/records.ts";
import { createRotationRecords } from "../../core/clients/aws/rotations.ts";
import { createProtectedServers } from "../../core/clients/aws/server-health.ts";
import { createServicesRecord } from "../../core/clients/aws/services.ts";
import { createSetupFailures } from "../../core/clients/aws/setup-failures.ts";
import { createSites, groupsWithSites } from "../../core/clients/aws/sites.ts";
import { createHints, sendDelayed } from "../../core/clients/aws/sqs.ts";
import { once } from "../../core/clients/cache.ts";
import { RunDetail } from "../../core/contracts/events/outcomes.ts";
import type { FunctionName } from "../../core/contracts/functions.ts";
import {
  ROTATION_DETAIL_TYPE,
  ROTATION_SOURCE,
  RUN_DETAIL_TYPE,
} from "../../core/contracts/names.ts";
import { encode } from "../../core/contracts/stored/codec.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { DEPLOYED, readEnvironment, wire } from "../runtime/compose.ts";
import { consulOptions, nomadOptions, openVault } from "../runtime/connect.ts";
import {
  LAMBDA,
  messageHandler,
  type Observability,
  observe,
  type QueueHandler,
} from "../runtime/handler.ts";
import { createImages } from "./clients/images.ts";
import { createSetMaximum } from "./clients/maximum.ts";
import { createRollNomad } from "./clients/nomad.ts";
import { createRuns } from "./clients/runs.ts";
import { readServerVersions } from "./clients/versions.ts";
import type { Runner } from "./run.ts";
import { workOnMessage } from "./work.ts";

/** Runs the runbooks that operators, schedules and other systems request with an event. */
export const handler = runRunbookHandler((observability) => composeRunner(observability));

/**
 * Makes the handler of the queue of run-runbook.
 * @param compose is called with the first message, and again if it fails.
 */
export function runRunbookHandler(
  compose: (observability: Observability) => Runner | Promise<Runner>,
  host = LAMBDA,
): QueueHandler {
  const observability = observe();
  const runner = once(() => compose(observability));
  return messageHandler(observability, { ...host, name: "run-runbook" }, async ({ message }) =>
    workOnMessage(message, await runner()),
  );
}

/**
 * Reads the environment and creates the clients of run-runbook.
 * @param surroundings the external systems that the clients connect to. @default AWS and the network
 * @throws naming the environment variable or configuration field that is wrong.
 */
export async function composeRunner(
  { metrics }: Pick<Observability, "metrics">,
  environment = readEnvironment(process.env),
  surroundings = DEPLOYED,
): Promise<Runner> {
  const { config, table, queueUrl, hintQueues, deadLetters, bus } = environment;
  const wiring = wire(environment, surroundings);
  const { clock, documents, openClient, batchScheduler, newId } = wiring;
  const queues = openClient(SQSClient);
  const autoScaling = openClient(AutoScalingClient);
  const events = openClient(EventBridgeClient);
  const [ec2, ssm] = [openClient(EC2Client), openClient(SSMClient)];
  const sites = createSites(ssm, config.groups, clock);
  const { retentionDays } = config.journal;
  const nomad = once(async () =>
    nomadOptions(wiring, config.nomad.tokenFromVault && (await openVault(wiring))),
  );
  const ports = {
    runs: createRuns(documents, { table, retentionDays, writerId: newId().slice(0, 8) }),
    ticks: {
      send: (message: unknown, seconds: number) => sendDelayed(queues, queueUrl, message, seconds),
    },
    nodes: createNodes(documents, table),
    autoScaling: groupsWithSites(createAutoScaling(autoScaling, clock, batchScheduler), sites),
    groups: createGroups(autoScaling, ec2),
    sizes: {
      ...createGroupSizes(autoScaling),
      setMaximum: createSetMaximum(autoScaling),
      policies: (name: string) => readScalingPolicies(autoScaling, name),
    },
    protectedServers: createProtectedServers(documents, table),
    inventory: createDataInventory(documents, table),
    failedLaunches: createFailedLaunches(documents, table),
    setups: createSetupFailures(documents, table, config),
    services: createServicesRecord(documents, table),
    images: createImages(autoScaling, ec2, ssm),
    nomad: once(async () => createRollNomad(await nomad())),
    async serverVersions(product: "nomad" | "consul") {
      const options = await (product === "nomad" ? nomad() : consulOptions(wiring, undefined));
      return options ? readServerVersions(product, options) : [];
    },
    hints: createHints(queues, hintQueues),
    news: {
      tell: async (news: RunDetail) => {
        const detail = encode(RunDetail, news);
        await putEvent(events, bus, { detailType: RUN_DETAIL_TYPE, detail, at: news.at });
      },
    },
    control: createControl(documents, table, clock, config.mode),
    modeItem: () => readModeItem(documents, table),
    deadLetters: {
      async redrive(of: FunctionName) {
        const arn = deadLetters[of];
        if (!arn) throw new PortError("sqs", "invalid", `${of} is not deployed`);
        await redrive(queues, arn);
      },
    },
    rotations: {
      get: createRotationRecords(documents, table).get,
      request: (detail: object) =>
        putEvent(events, bus, {
          source: ROTATION_SOURCE,
          detailType: ROTATION_DETAIL_TYPE,
          detail,
          at: clock.now(),
        }),
    },
    metrics,
    clock,
    newId,
  };
  return { ports, config };
}
