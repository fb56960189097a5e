// Plays AWS for the synthesized deployment, in the namespaces that run.ts has made. It runs until it is killed.
import { renameSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type RequestListener } from "node:http";
import { createServer as createTlsServer } from "node:https";
import { basename, join } from "node:path";
import { Readable } from "node:stream";
import { pipeline } from "node:stream/promises";
import { setTimeout as pause } from "node:timers/promises";
import { DynamoDB, paginateScan } from "@aws-sdk/client-dynamodb";
import { serversGroup, serversName } from "../../core/contracts/config/cluster.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { registryHost } from "../../core/contracts/config/platform-parts.ts";
import { ENVIRONMENT } from "../../core/contracts/names.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { formatVersionsTag, VERSIONS_TAG } from "../../core/contracts/versions.ts";
import { GROUP_TAG } from "../../local/aws/auto-scaling/group.ts";
import { AwsError } from "../../local/aws/context.ts";
import { createNodeTable } from "../../local/aws/dynamodb.ts";
import { startAwsFace } from "../../local/aws/http.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { createNotificationTopic } from "../../local/aws/sns.ts";
import { RealClock } from "../../local/clock.ts";
import { deployVersions } from "../../local/servers/deployment.ts";
import { deployRecycleBinRule } from "../../local/stack/recycle-bin.ts";
import { issueBy, newAuthority } from "../../local/vault/pki.ts";
import { resources, userDataOf } from "./aws/assembly.ts";
import { startDns } from "./aws/dns.ts";
import { startFunctions } from "./aws/functions.ts";
import { startLoadBalancer, targetGroupOfIngress } from "./aws/load-balancer.ts";
import { answerLogs, isForLogs, startLogs } from "./aws/logs.ts";
import { answerPull } from "./aws/registry.ts";
import { answerS3, isForS3 } from "./aws/s3.ts";
import { type Answer, answerApi, answerInstance } from "./aws/services.ts";
import { startSite } from "./aws/site.ts";
import { createVolumes, deployRestore, withRestoredVolume } from "./aws/volumes.ts";
import { versionsUnderTest } from "./differences.ts";
import { cutPower, eraseDisk, runHost, runOn } from "./hosts/hosts.ts";
import { CONFIG_FILE, FOLDER, HUB, IS_SITE, STORY } from "./settings.ts";

const config = readConfigFile(CONFIG_FILE);
const { name, account, region } = config;
/** `replacements` upgrades its cluster. `machines` stays on the old versions, and the other stories have the new ones. */
const AGE_AT_START = ["machines", "replacements"].includes(STORY) ? "old" : "new";
const aws = new AwsModel({
  account,
  region,
  clock: new RealClock(),
  ec2: { pendingSeconds: 1, shuttingDownSeconds: 3 },
  autoScaling: { healthCheckSeconds: 3 },
});
const environment = {
  AWS_ENDPOINT_URL: (await startAwsFace(aws)).endpoint,
  AWS_ENDPOINT_URL_S3: `http://${HUB}`,
  AWS_ENDPOINT_URL_CLOUDWATCH_LOGS: `http://${HUB}`,
  AWS_REGION: region,
  AWS_ACCESS_KEY_ID: "operator",
  AWS_SECRET_ACCESS_KEY: "test",
  NODE_EXTRA_CA_CERTS: join(FOLDER, "public-ca.pem"),
  REGISTRY: registryHost(config),
  [ENVIRONMENT.table]: resources("DynamoDB::Table")[0].id,
  [ENVIRONMENT.bus]: resources("Events::EventBus")[0].Name,
};
Object.assign(process.env, environment);
/** What a story has broken: `registry`, or the `boot` of new hosts. */
let broken = "nothing";
let lastAddress = 1;

await Promise.all([serveNetwork(), startLogs()]);
await createNodeTable(new DynamoDB(), environment[ENVIRONMENT.table]);
for (const { Name, Value } of resources("SSM::Parameter")) {
  aws.parameters.put({ name: Name, value: Value, type: "String" });
}
const topic = `arn:aws:sns:${region}:${account}:${name}-alarms`;
aws.topics.set(topic, [{ SubscriptionArn: `${topic}:1`, Endpoint: config.alarms.emails[0] }]);
createNotificationTopic(aws, config);
deployRecycleBinRule(aws, config);
let stopFunctions = startFunctions(aws, name);
// The stacks of the machines are deployed after that of the functions.
while (!aws.secrets.has(clusterSecrets(name).vaultKeys)) await pause(250);
createVolumes();
connectHosts();
createGroups();
// run.ts reads the file as soon as it exists.
writeFileSync(join(FOLDER, "environment.new"), JSON.stringify(environment));
renameSync(join(FOLDER, "environment.new"), join(FOLDER, "environment.json"));

/** The real names of AWS and of the registries lead here, so that no configuration has to name a stand-in. */
async function serveNetwork(): Promise<void> {
  const domain = `${config.platform?.ingress?.domain}`;
  const hosts = [
    ...[`*.${region}.amazonaws.com`, `*.${region}.api.aws`, `api.ecr.${region}.amazonaws.com`],
    ...[environment.REGISTRY, "public.ecr.aws", "quay.io", `*.${domain}`],
    `*.s3.${region}.amazonaws.com`,
  ];
  const inPublic = (asked: string) =>
    hosts.includes(asked) || hosts.includes(asked.replace(/[^.]+/, "*")) ? [HUB] : [];
  startDns((asked) =>
    asked === serversName(name) ? [...aws.cloudMap.records.values()] : inPublic(asked),
  );
  const answerSite = IS_SITE && startSite(aws, inPublic);
  const forward = config.platform?.ingress && startLoadBalancer(aws);
  const listener = listenerOf((request) => {
    const { url = "", headers } = request;
    if (headers.host?.endsWith(domain)) return forward(request);
    if (answerSite && /^\/site\/|ssm-setup-cli$/.test(url)) return answerSite(request);
    if (url.startsWith("/spot-warning/")) {
      aws.ec2.interruptSpot(basename(url));
      return { body: "" };
    }
    if (url === "/destroy") return destroy().then(() => ({ body: "" }));
    if (url === "/redeploy") {
      void redeploy();
      return { body: "" };
    }
    if (url === "/mails") return { body: JSON.stringify(aws.mails) };
    if (url.startsWith("/break/")) {
      broken = basename(url);
      return { body: "" };
    }
    if (url.startsWith("/restore/")) {
      deployRestore(url.slice("/restore/".length) || undefined);
      return { body: "" };
    }
    const [, group, age] = /^\/deploy\/(.+)\/(old|new)$/.exec(url) ?? [];
    if (group) {
      deployVersions(aws.autoScaling.group(group), versionsUnderTest(age as "old" | "new"));
      return { body: "" };
    }
    if (isForS3(request)) return answerS3(aws, request);
    if (isForLogs(request)) return answerLogs(request);
    if (url.startsWith("/v2/"))
      return broken === "registry" ? { status: 503, body: "" } : answerPull(request);
    if (/^\/(latest|cli)\b/.test(url)) return answerInstance(aws, name, request);
    return answerApi(aws, request);
  });
  const life = { from: new Date(Date.now() - 60_000), seconds: 30 * 86_400 };
  const authority = await newAuthority("test hosts", life);
  writeFileSync(environment.NODE_EXTRA_CA_CERTS, authority.certificate);
  const names = { commonName: "hub", hosts, addresses: [], uris: [] };
  const { certificate: cert, privateKey: key } = await issueBy(authority, names, life);
  createServer(listener).listen(80, HUB);
  createTlsServer({ cert, key, keepAliveTimeout: 60_000 }, listener).listen(443, HUB);
}

function listenerOf(
  answer: (request: IncomingMessage) => Answer | Promise<Answer>,
): RequestListener {
  return async (request, response) => {
    try {
      const { status = 200, headers, body } = await answer(request);
      response.writeHead(status, headers);
      if (body instanceof Readable) await pipeline(body, response);
      else response.end(body);
    } catch (error) {
      // Machines ask for their parameters until these exist.
      if (!(error instanceof AwsError))
        console.error(new Date(), `${request.headers.host}${request.url}: ${error}`);
      if (!response.headersSent) response.writeHead(502).end(`${error}`);
    }
  };
}

/** Leaves what a new deployment finds after `drover destroy`: the secrets, the parameters and the snapshots. */
async function destroy(): Promise<void> {
  await stopFunctions();
  for (const group of resources("AutoScaling::AutoScalingGroup")) {
    for (const hook of group.LifecycleHookSpecificationList)
      aws.autoScaling.deleteHook(group.AutoScalingGroupName, hook.LifecycleHookName);
    aws.autoScaling.destroyGroup(group.AutoScalingGroupName);
  }
  for (const { id } of aws.ec2.list()) aws.ec2.terminate(id);
  while (aws.autoScaling.groups().length > 0) await pause(250);
  aws.cloudMap.records.clear();
  aws.kms.replaceKey();
  const dynamo = new DynamoDB();
  const TableName = environment[ENVIRONMENT.table];
  for await (const { Items } of paginateScan({ client: dynamo }, { TableName })) {
    for (const { pk, sk } of Items) await dynamo.deleteItem({ TableName, Key: { pk, sk } });
  }
}

/** Deploys the current assembly in the order of its stacks: the functions, the servers, and the pools. */
async function redeploy(): Promise<void> {
  stopFunctions = startFunctions(aws, name);
  createGroups((group) => group === serversGroup(config));
  const inService = () =>
    aws.autoScaling.members().filter((each) => each.lifecycleState === "InService");
  while (inService().length < config.cluster.servers.count) await pause(250);
  createGroups((group) => group !== serversGroup(config));
}

/** A launch boots a host, a termination cuts its power, and Run Command runs the synthesized document on it. */
function connectHosts(): void {
  const poweredOff = new Map<string, Promise<void>>();
  aws.ec2.onStateChange((instance) => {
    const { id, state, tags, privateIpAddress } = instance;
    const group = tags[GROUP_TAG] ?? "";
    console.log(new Date(), id, group, privateIpAddress, state);
    if (state === "running" && broken !== "boot")
      poweredOff.set(id, runHost(aws, instance, withRestoredVolume(userDataOf(group))));
    if (state === "shutting-down") void endHost(id);
    if (state === "terminated") void poweredOff.get(id)?.then(() => eraseDisk(id));
  });
  aws.runCommand.execute = ({ instanceId, documentName, parameters }) => {
    if (documentName === "AWS-RunShellScript")
      return runOn(instanceId, parameters.commands?.join("\n") ?? "");
    const { Content } = resources("SSM::Document").find(({ Name }) => Name === documentName);
    const script: string = Content.mainSteps[0].inputs.runCommand.join("\n");
    const fill = (_: string, key: string) =>
      parameters[key]?.[0] ?? Content.parameters[key].default;
    return runOn(instanceId, script.replace(/\{\{ (\w+) \}\}/g, fill));
  };
}

/** An ended host alone would unmount its kept volumes cleanly. Without a shutdown, XFS loses what it has in memory. */
async function endHost(id: string): Promise<void> {
  if (aws.ec2.withoutShutdown.has(id))
    await runOn(
      id,
      "findmnt -lnt xfs -o SOURCE,TARGET | awk '/Elastic_Block_Store/ { print $2 }' | xargs -rn1 xfs_io -x -c shutdown",
    );
  await cutPower(id);
}

/** Pools have Spot instances. They start at twice their minimum, so that they can be scaled in. */
function createGroups(isWanted = (_group: string) => true): void {
  const templateOf = ({ AutoScalingGroupName, Tags }) => ({
    spot: AutoScalingGroupName !== serversGroup(config),
    tags: Object.fromEntries(
      Tags.filter((tag) => tag.PropagateAtLaunch).map(({ Key, Value }) => [
        Key,
        Key === VERSIONS_TAG ? formatVersionsTag(versionsUnderTest(AGE_AT_START)) : Value,
      ]),
    ),
    get privateIpAddress() {
      return HUB.replace(/1$/, `${++lastAddress}`);
    },
  });
  for (const group of resources("AutoScaling::AutoScalingGroup")) {
    if (!isWanted(group.AutoScalingGroupName)) continue;
    const isKept = group.InstanceMaintenancePolicy?.MinHealthyPercentage === 0;
    aws.autoScaling.createGroup({
      name: group.AutoScalingGroupName,
      minSize: Number(group.MinSize),
      maxSize: Number(group.MaxSize),
      desiredCapacity: Number(
        group.DesiredCapacity ?? (isKept ? 1 : Math.min(2 * group.MinSize, group.MaxSize)),
      ),
      launchesFirst: group.InstanceMaintenancePolicy?.MinHealthyPercentage === 100,
      template: templateOf(group),
      targetGroup: group.TargetGroupARNs && targetGroupOfIngress(),
      hooks: group.LifecycleHookSpecificationList.map((hook) => ({
        name: hook.LifecycleHookName,
        transition: hook.LifecycleTransition.split("_").at(-1).toLowerCase(),
        heartbeatTimeoutSeconds: hook.HeartbeatTimeout,
        defaultResult: hook.DefaultResult,
      })),
    });
  }
}
