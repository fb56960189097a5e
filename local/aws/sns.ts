import {
  GetTopicAttributesCommand,
  ListSubscriptionsByTopicCommand,
  PublishCommand,
} from "@aws-sdk/client-sns";
import type { Config } from "../../core/contracts/config/index.ts";
import { deliveryOf, notifiedEmails } from "../../core/contracts/config/notifications.ts";
import { AwsError } from "./context.ts";
import type { AwsModel } from "./model.ts";
import { type Api, operation, pageOf } from "./operations.ts";

/** SNS has 100 subscriptions on a page. */
const PAGE = 2;

/** SNS, as far as Drover uses it. Only confirmed subscribers get a message. */
export function snsApi({ topics, topicKeys, mails, clock }: AwsModel): Api {
  const subscriptionsOf = (topicArn = "") => {
    const all = topics.get(topicArn);
    if (!all) throw new AwsError("NotFound", "Topic does not exist", 404);
    return all;
  };
  return {
    name: "sns",
    operations: [
      operation(ListSubscriptionsByTopicCommand, ({ TopicArn, NextToken: token }) => {
        const { page, NextToken } = pageOf(subscriptionsOf(TopicArn), PAGE, token);
        return { Subscriptions: [...page], NextToken };
      }),
      operation(GetTopicAttributesCommand, ({ TopicArn }) => {
        subscriptionsOf(TopicArn);
        const KmsMasterKeyId = topicKeys.get(TopicArn);
        return { Attributes: { TopicArn, ...(KmsMasterKeyId && { KmsMasterKeyId }) } };
      }),
      operation(PublishCommand, ({ TopicArn, Subject: subject = "", Message: text }) => {
        for (const { SubscriptionArn, Endpoint: to } of subscriptionsOf(TopicArn))
          if (SubscriptionArn.startsWith("arn:"))
            mails.push({ at: clock.now(), to, subject, text });
        return { MessageId: `${mails.length}` };
      }),
    ],
  };
}

/** Creates the topic for the notifications of `alarms.emails` as the stack does. All addresses have confirmed. */
export function createNotificationTopic({ topics }: AwsModel, config: Config): void {
  const [emails, arn] = [notifiedEmails(config), deliveryOf(config)?.topicArn];
  if (!emails || !arn) return;
  topics.set(
    arn,
    emails.map((Endpoint, n) => ({ SubscriptionArn: `${arn}:${n}`, Endpoint })),
  );
}
