import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it, onTestFinished } from "vitest";
import { parse } from "yaml";
import { startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

const folder = mkdtempSync(join(tmpdir(), "drover-subscriptions-"));
const world = await startCliWorld();
afterAll(async () => {
  await world.stop();
  rmSync(folder, { recursive: true });
});

const TOPIC = "arn:aws:sns:eu-central-1:123456789012:small-alarms";
const EMAILS = { alarms: { emails: ["a@example.com", "O'Neil@example.com"] } };
const URGENT = { alarms: { topicArn: TOPIC.replace("123", "321"), urgentTopicArn: TOPIC } };
const confirmed = (Endpoint) => ({ Endpoint, SubscriptionArn: `${TOPIC}:1` });
const pending = (Endpoint) => ({ Endpoint, SubscriptionArn: "PendingConfirmation" });
const deleted = (Endpoint) => ({ Endpoint, SubscriptionArn: "Deleted" });
const OTHERS = [confirmed("https://hook.example.com/secret"), confirmed("a@example.com")];

async function run(command: string, sections: object, subscriptions?: object[]) {
  const { topics } = world.cluster.aws;
  if (subscriptions) topics.set(TOPIC, subscriptions);
  else topics.clear();
  const file = join(folder, "drover.json");
  const small = parse(readFileSync("examples/small.yaml", "utf8"));
  writeFileSync(file, JSON.stringify({ ...small, ...sections }));
  // Nomad refuses the token, so verify runs no job.
  const environment = { ...world.environment, NOMAD_TOKEN: "none" };
  const { stdout, stderr } = await drover([command, "--config", file, "--json"], environment);
  const lines = JSON.parse(stdout)
    .filter(({ about }) => about.replace("urgent ", "") in sections)
    .map(({ state, about, text, fix = "" }) => `${state} ${about}: ${text} → ${fix}`);
  return { text: lines.join("\n"), stderr };
}

it.each([
  [EMAILS, [...OTHERS, confirmed("o'neil@example.com")], /^ok alarms: .* 3 confirmed/],
  [EMAILS, [...OTHERS, pending("O'Neil@example.com")], /^wrong alarms: O'Neil.* has not confirmed/],
  [EMAILS, [...OTHERS, deleted("O'Neil@example.com")], /^wrong .*not subscribed any more/],
  [EMAILS, OTHERS, /^wrong .*aws sns subscribe .* "O'Neil@example.com"$/],
  [EMAILS, undefined, /^wrong alarms: there is no topic/],
  [{ alarms: { topicArn: TOPIC } }, [], /^wrong alarms: .* 0 confirmed/],
  [{ notifications: { topicArn: TOPIC } }, [pending("x")], /^wrong notifications: .*1 unconfirmed/],
  [URGENT, [], /^wrong urgent alarms: .* 0 confirmed/],
  [URGENT, undefined, /^wrong urgent alarms: there is no topic .* the field urgentTopicArn$/],
  [{ alarms: { topicArn: TOPIC } }, OTHERS, /^ok (?!.*secret)/],
  [{ alarms: { topicArn: TOPIC.replace("123", "321") } }, [], /^$/],
])("the doctor judges the subscriptions of %j: %j", async (sections, subscriptions, expected) => {
  expect((await run("doctor", sections, subscriptions)).text).toMatch(expected);
});

it.each([
  [EMAILS, /^ok notifications: O'Neil.* has not confirmed .* no notifications → open the link/],
  [
    { alarms: { topicArn: TOPIC } },
    /^ok notifications: there are no recipients.* → add the section/,
  ],
])("without notifications, the doctor notes who gets none with %j", async (sections, expected) => {
  const topic = TOPIC.replace("alarms", "drover-notifications");
  world.cluster.aws.topics.set(topic, [...OTHERS, pending("O'Neil@example.com")]);
  const { text } = await run("doctor", { ...sections, notifications: undefined }, OTHERS);
  expect(text.split("\n").at(-1)).toMatch(expected);
});

it.each([
  [{ alarms: { topicArn: TOPIC } }, "alias/aws/sns", /^wrong alarms: no alarm arrives.*$/],
  [URGENT, "arn:aws:kms:eu-central-1:123456789012:alias/aws/sns", /^wrong urgent alarms: no alarm/],
  [{ alarms: { topicArn: TOPIC } }, "alias/alarms", /^ok alarms: .*$/],
  [{ notifications: { topicArn: TOPIC } }, "alias/aws/sns", /^ok notifications: .*$/],
])("the doctor judges the topic of %j under the key %s", async (sections, key, expected) => {
  const { topicKeys } = world.cluster.aws;
  topicKeys.set(TOPIC, key);
  onTestFinished(() => topicKeys.clear());
  expect((await run("doctor", sections, OTHERS)).text).toMatch(expected);
});

it("a topic whose key can't be read is not ok", async () => {
  const { faults } = world.cluster.aws;
  faults.deny("sns:GetTopicAttributes");
  onTestFinished(() => faults.heal());
  const { text } = await run("doctor", { alarms: { topicArn: TOPIC } }, OTHERS);
  expect(text).toMatch(/^could not check alarms: the key of/);
});

it("verify notices an unconfirmed subscription, and only warns if it may not look", async () => {
  const subscriptions = [...OTHERS, pending("O'Neil@example.com")];
  expect((await run("verify", EMAILS, subscriptions)).text).toMatch(/^wrong .* not confirmed/);

  world.cluster.aws.faults.deny("sns:ListSubscriptionsByTopic");
  expect(await run("verify", EMAILS, subscriptions)).toEqual({
    text: "",
    stderr: expect.stringContaining("could not check the subscriptions"),
  });
  expect((await run("doctor", EMAILS, subscriptions)).text).toMatch(/^could not check alarms/);
});
