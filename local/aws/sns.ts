import { AwsError } from "./context.ts";
import type { AwsModel } from "./model.ts";
import { pageOf } from "./operations.ts";
import { type AwsAnswer, xmlAnswer } from "./wire.ts";

/** SNS has 100 subscriptions on a page. */
const PAGE = 2;

/** Answers ListSubscriptionsByTopic, the only call of SNS that the model has. */
export function listSubscriptions({ topics, faults }: AwsModel, body: string): AwsAnswer {
  faults.check("sns:ListSubscriptionsByTopic");
  const fields = new URLSearchParams(body);
  const all = topics.get(fields.get("TopicArn") ?? "");
  if (!all) throw new AwsError("NotFound", "Topic does not exist", 404);
  const { page, NextToken } = pageOf(all, PAGE, fields.get("NextToken") ?? undefined);
  const ListSubscriptionsByTopicResult = { Subscriptions: { member: page }, NextToken };
  return xmlAnswer(200, { ListSubscriptionsByTopicResponse: { ListSubscriptionsByTopicResult } });
}
