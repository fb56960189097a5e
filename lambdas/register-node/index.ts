import { createConsul, createExternalNodes } from "../../core/clients/consul/index.ts";
import { type Connections, flowHandler, notUsed, type Wiring } from "../runtime/compose.ts";
import { consulOptions, openVault } from "../runtime/connect.ts";
import { registerNode } from "./flow.ts";

/** Registers nodes outside Auto Scaling in Consul's catalog, and removes them from it. */
export const handler = flowHandler(registerNode, connectRegisterNode);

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
