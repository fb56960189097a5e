import { createConsul, createExternalNodes } from "../../core/clients/consul/index.ts";
import { type Connections, composeWorker, notUsed, type Wiring } from "../runtime/compose.ts";
import { consulOptions, openVault } from "../runtime/connect.ts";
import { queueHandler } from "../runtime/handler.ts";
import { registerNode } from "./flow.ts";

/** Registers nodes outside Auto Scaling in Consul's catalog, and removes them from it. */
export const handler = queueHandler((observability) =>
  composeWorker(registerNode, observability, connectRegisterNode),
);

export async function connectRegisterNode(wiring: Wiring): Promise<Connections> {
  const vault = wiring.config.consul?.tokenFromVault ? await openVault(wiring) : undefined;
  const options = await consulOptions(wiring, vault);
  return {
    nomad: notUsed("nomad", registerNode.name),
    consul: options && createConsul(options),
    externalNodes: options && createExternalNodes(options),
    vault: undefined,
    introductions: undefined,
  };
}
