import { NODE_DETAIL_TYPES, NODE_SOURCE } from "../../core/contracts/names.ts";
import { WHOLE_CLUSTER } from "./launches.ts";
import { GROUP, Scenario } from "./scenario.ts";

/** A node that its operator announces. */
export const EDGE = {
  nodeId: "edge-frankfurt-1",
  address: "192.0.2.17",
  provider: "datacenter-frankfurt",
  zone: "fra-2",
  check: { tcp: "192.0.2.17:22" },
};
const services = [
  { name: "ssh", port: 22 },
  { name: "backup", port: 9000, providers: ["azure"] },
];
const externalNodes = {
  services,
  networks: { "datacenter-frankfurt": ["192.0.2.0/24"], azure: ["198.51.100.0/24"] },
};

/** A cluster whose Drover registers what is announced on its bus. */
export class Announcements extends Scenario {
  constructor() {
    super({ config: { ...WHOLE_CLUSTER, externalNodes, groups: [{ name: GROUP }] } });
  }

  /** One in which the node is registered. */
  static async announced(): Promise<Announcements> {
    const scenario = new Announcements();
    scenario.announce();
    await scenario.until(() => scenario.entry()?.checks.size === 1);
    return scenario;
  }

  /** Puts an event on Drover's bus. */
  put(detailType: string, detail: object): void {
    const entry = { Source: NODE_SOURCE, DetailType: detailType, Detail: JSON.stringify(detail) };
    this.cluster.aws.eventBridge.putEvents([{ ...entry, EventBusName: "drover" }]);
  }

  announce(detail: object = EDGE): void {
    this.put(NODE_DETAIL_TYPES.announced, detail);
  }

  withdraw(nodeId = EDGE.nodeId): void {
    this.put(NODE_DETAIL_TYPES.withdrawn, { nodeId });
  }

  entry(name = EDGE.nodeId) {
    return this.cluster.consul.nodes().find((node) => node.name === name);
  }
}
