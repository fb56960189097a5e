import { expect, it, onTestFinished } from "vitest";
import { composeNotifier } from "../../lambdas/notify/index.ts";
import { startAwsFace } from "../../local/aws/http.ts";
import { AwsModel } from "../../local/aws/model.ts";
import { createNotificationTopic } from "../../local/aws/sns.ts";
import { VirtualClock } from "../../local/clock.ts";
import { environmentOf } from "../helpers/model-ports.ts";
import { testConfig } from "../helpers/samples.ts";

it("notify publishes at the endpoint of its environment", async () => {
  const aws = new AwsModel({ clock: new VirtualClock() });
  const face = await startAwsFace(aws);
  onTestFinished(() => face.close());
  const config = testConfig({ alarms: { emails: ["operations@shop.test"] } });
  createNotificationTopic(aws, config);

  const environment = { ...environmentOf("notify", config), snsEndpoint: face.endpoint };
  const { receivers } = await composeNotifier({}, environment);
  await receivers[0].send({ title: "shop: no healthy replica", lines: [] });
  expect(aws.mails).toMatchObject([
    { to: "operations@shop.test", subject: "[test] shop: no healthy replica" },
  ]);
});
