import type {
  Consul,
  ConsulNode,
  ExternalNodes,
  ExternalRegistration,
} from "../../core/cluster/ports/cluster.ts";
import { type AnnouncedNode, networksOf } from "../../core/contracts/events/event-schemas.ts";
import { eventsOf } from "../../core/contracts/events/events.ts";
import { again, finish, next } from "../../core/engine/engine.ts";
import { explainForeignAccount, PAUSED } from "../../core/nodes/node.ts";
import { type Flow, Pass, type Step } from "../../core/nodes/pass.ts";
import type { Intent } from "../../core/nodes/record.ts";

/** Checks that the event is from Drover's account and that Consul is configured. */
const checkPreconditions: Step = {
  name: "check the node",
  async run(pass) {
    const foreign = explainForeignAccount(pass);
    if (foreign) return finish("not-ours", foreign);
    if (!pass.ports.externalNodes) {
      return finish("not-ours", "no Consul is configured: add the section consul");
    }
    if (pass.mode === "pause") return PAUSED;
    if (!pass.pastDeadline) return next;
    return finish("gave-up", "Consul did not answer in time: send the event again");
  },
};

/** Registers the node as announced, unless its name or its address belongs to somebody else. */
const register: Step = {
  name: "register",
  async run(pass) {
    const { announced } = latestIntent(pass);
    if (!announced) return next;
    const { address, provider, nodeId, name = nodeId } = announced;
    const networks = pass.config.externalNodes.networks[provider] ?? [];
    if (!networksOf(networks).has(address)) {
      const why = `${address} is outside the allowed networks of provider ${provider}: see externalNodes.networks`;
      return finish("reported", `the node is not registered: ${why}`);
    }
    const consul = consulOf(pass);
    const entriesOfNode = await consul.externalNodes(nodeId);
    const entry = await consul.node(name);
    const isNameTaken = entry && !entriesOfNode.some((each) => each.name === entry.name);
    const conflicting = isNameTaken
      ? entry
      : entriesOfNode.find(({ meta }) => meta.provider !== provider);
    if (conflicting) {
      const { instance_id: id, provider: by } = conflicting.meta;
      const owner = id
        ? `${id}${by ? ` of ${by}` : ""}`
        : "a machine that was not announced to Drover";
      const why = `Consul's node ${conflicting.name} belongs to ${owner}`;
      return finish("reported", `the node is not registered: ${why}`);
    }
    const former = entriesOfNode.filter((each) => each.name !== entry?.name);
    await remove(pass, former);
    await pass.act(`registered ${name} in Consul's catalog`, async () => {
      await consul.registerExternal(describe(pass, name, announced));
      return "done";
    });
    if (pass.mode === "observe") return finish("registered", "nothing was changed");
    if ((await consul.node(name))?.address !== address) {
      return again(2, "Consul's catalog does not show the node as announced yet");
    }
    pass.record = { ...pass.record, consulNode: { name, id: null } };
    return finish("registered", "the node's entry in Consul's catalog matches the announcement");
  },
};

/** Deregisters a withdrawn node. Only the entries that were announced under the node's id are removed. */
const deregister: Step = {
  name: "deregister",
  async run(pass) {
    const remaining = await consulOf(pass).externalNodes(pass.record.nodeId);
    if (remaining.length === 0)
      return finish("deregistered", "Consul's catalog has no entry for the node");
    await remove(pass, remaining);
    if (pass.mode === "observe") return finish("deregistered", "nothing was changed");
    return again(1, "waiting to confirm that the node is gone from Consul's catalog");
  },
};

/** Registers announced nodes outside Auto Scaling in Consul's catalog, and removes withdrawn ones. */
export const registerNode: Flow = {
  name: "register-node",
  startedBy: eventsOf("register-node"),
  passClass: Pass,
  steps: () => [checkPreconditions, register, deregister],
  whileWaiting: [],
};

function consulOf({ ports: { consul, externalNodes } }: Pass): Consul & ExternalNodes {
  if (!consul || !externalNodes)
    throw new Error("bug: no Consul client, although checkPreconditions passed");
  return { ...consul, ...externalNodes };
}

async function remove(pass: Pass, nodes: readonly Pick<ConsulNode, "name">[]): Promise<void> {
  for (const { name } of nodes) {
    await pass.act(`removed node ${name} from Consul's catalog`, async () => {
      await consulOf(pass).deregister(name);
      return "done";
    });
  }
}

function describe(pass: Pass, name: string, announced: AnnouncedNode): ExternalRegistration {
  const { services, checkIntervalSeconds, checkTimeoutSeconds } = pass.config.externalNodes;
  const { nodeId, address, provider, zone, group, lifeCycle, check } = announced;
  const wanted = services.filter((each) => each.providers?.includes(provider) ?? true);
  return {
    name,
    address,
    meta: {
      instance_id: nodeId,
      provider,
      life_cycle: lifeCycle,
      ...(zone && { zone }),
      ...(group && { group }),
    },
    services: wanted.map(({ name, port, tags }) => ({ id: name, name, port, tags })),
    ...(check && {
      check: {
        probe: check,
        intervalSeconds: checkIntervalSeconds,
        timeoutSeconds: checkTimeoutSeconds,
      },
    }),
  };
}

/** The latest announcement or withdrawal, by the time it was made. */
function latestIntent({ record: { intents } }: Pass): Intent {
  // Event times have whole seconds. Of two events in the same second, the later arrival wins.
  const [latest] = intents.toSorted(
    (a, b) =>
      b.occurredAt.getTime() - a.occurredAt.getTime() ||
      b.receivedAt.getTime() - a.receivedAt.getTime(),
  );
  if (!latest) throw new Error("a record has no intent");
  return latest;
}
