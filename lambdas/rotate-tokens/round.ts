import { isDeepStrictEqual } from "node:util";
import { NodeId } from "../../core/contracts/ids.ts";
import { PortError } from "../../core/engine/ports/index.ts";
import { hasFailed, isUnsent, namesOf, withAnswer } from "./deliveries.ts";
import { nextBatch, stillFailing } from "./pace.ts";
import type { Answer, Consumers, Delivery, Value } from "./ports.ts";
import type { Publishing } from "./step.ts";

/** The state of a group of consumers after a round. */
interface Round {
  readonly deliveries: readonly Delivery[];
  /** Deliveries that have not been tried yet. */
  readonly queued: readonly Delivery[];
  /** Whether some queued deliveries can be sent immediately. */
  readonly hasMore: boolean;
}

/**
 * Collects the answers of one group of consumers, and sends as many more deliveries as the group's pace allows.
 * @param upToDate consumers that need no delivery.
 */
export async function deliverRound(
  pass: Publishing,
  consumers: Consumers,
  { version, value }: { readonly version: string; readonly value: Value },
  upToDate: readonly string[] = [],
): Promise<Round> {
  const members: readonly string[] = await consumers.members();
  const save = (all: readonly Delivery[]): Promise<void> =>
    saveDeliveries(pass, consumers, { version, members }, all);
  const stored = storedDeliveries(pass, consumers, version);
  const polled = await Promise.all(
    stored.map((each) =>
      members.includes(each.nodeId)
        ? poll(pass, consumers, each, value)
        : withAnswer(each, { result: "gone" }),
    ),
  );
  const answered = polled.filter((each) => each !== undefined);
  const retried = stored.filter((each, index) => !polled[index] && !each.result);
  const covered = new Set([...upToDate, ...[...answered, ...retried].map(({ nodeId }) => nodeId)]);
  const untried = members
    .filter((id) => !covered.has(id))
    .map((nodeId) => ({ consumers: consumers.name, nodeId }));

  // Consumers that could not be reached come last, so that they don't starve the others.
  const batch = await nextBatch(pass, consumers, {
    members,
    queue: [...untried, ...retried],
    deliveries: answered,
  });
  const others = [...answered, ...retried.filter((each) => !batch.includes(each))];
  const begun = batch.map((each) => ({ at: pass.now, ...each }));
  // Stored before sending: after a crash, a rollback and the next restart have to know which consumers may have got this batch.
  if (batch.length > 0 && consumers.name !== "wrapped") await save([...others, ...begun]);
  const sent = await Promise.all(
    begun.map(async (each) =>
      withAnswer(each, await consumers.tell(NodeId.parse(each.nodeId), value).catch(answerOfError)),
    ),
  );
  const deliveries = [...others, ...sent];
  await save(deliveries);
  const reached = sent.filter((each) => !isUnsent(each));
  if (reached.length > 0) pass.did(`had ${consumers.what} on ${namesOf(reached)}`);
  const queued = untried.filter((each) => !batch.includes(each));
  const more = await nextBatch(pass, consumers, { members, queue: queued, deliveries });
  return { deliveries, queued, hasMore: more.length > 0 };
}

/** @returns the delivery with its latest answer; undefined when it has to be sent again. */
async function poll(
  pass: Publishing,
  consumers: Consumers,
  delivery: Delivery,
  value: Value,
): Promise<Delivery | undefined> {
  if (delivery.result === "gone" || isRetryDue(pass, delivery)) return undefined;
  if (delivery.result) return delivery;
  const answer = await consumers
    .look(NodeId.parse(delivery.nodeId), delivery, value)
    .catch((error: unknown) => {
      const failure = answerOfError(error);
      return isUnsent(delivery) ? failure : delivery;
    });
  return answer && withAnswer(delivery, answer);
}

const RETRY_SECONDS = 600;

function isRetryDue(pass: Publishing, delivery: Delivery): boolean {
  return hasFailed(delivery) && pass.hasElapsed(delivery.at, RETRY_SECONDS);
}

const MAX_OUTPUT_CHARACTERS = 200;

/** An error with one consumer must not lose the answers of the others. */
function answerOfError(error: unknown): Answer {
  if (!(error instanceof PortError)) throw error;
  const output = error.message.slice(0, MAX_OUTPUT_CHARACTERS);
  return { output, ...(error.kind === "unavailable" && { isUncertain: true }) };
}

/**
 * Wrappings are stored apart from the attempt, since machines also get them between attempts. All machines need a new wrapping
 * when the secret or the path has changed, and a machine needs one for each retry of its reload.
 */
function storedDeliveries(
  pass: Publishing,
  { name, what }: Consumers,
  version: string,
): readonly Delivery[] {
  const { attempt, delivered } = pass.record;
  const ofAttempt = attempt?.told ?? [];
  if (name !== "wrapped") return ofAttempt.filter(({ consumers }) => consumers === name);
  const isOutdated = delivered?.version !== version || delivered.what !== what;
  const isRetried = (id: string): boolean =>
    ofAttempt.some((each) => each.nodeId === id && isRetryDue(pass, each));
  return (delivered?.told ?? []).map((each) =>
    isOutdated || isRetried(each.nodeId) ? withAnswer(each, { result: "gone" }) : each,
  );
}

async function saveDeliveries(
  pass: Publishing,
  consumers: Consumers,
  { version, members }: { readonly version: string; readonly members: readonly string[] },
  deliveries: readonly Delivery[],
): Promise<void> {
  const { name, what } = consumers;
  if (isDeepStrictEqual(deliveries, storedDeliveries(pass, consumers, version))) return;
  if (name === "wrapped") {
    // The failed reloads that are due for a retry are removed in the same write, which queues them again. Otherwise their
    // machines would get another wrapping in every pass.
    const { attempt } = pass.record;
    const told = attempt?.told?.filter((each) => !isRetryDue(pass, each));
    return pass.save({
      delivered: { version, what, told: deliveries },
      attempt: attempt && { ...attempt, told },
    });
  }
  const others = (pass.attempt.told ?? []).filter((each) => each.consumers !== name);
  await pass.save({
    attempt: { ...pass.attempt, told: [...others, ...deliveries] },
    ...(name === "reload" && { failing: stillFailing(pass.record, { members, deliveries }) }),
  });
}
