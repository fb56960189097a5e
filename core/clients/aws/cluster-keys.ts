import { createHmac } from "node:crypto";
import type { SecretsManagerClient } from "@aws-sdk/client-secrets-manager";
import { v4 } from "uuid";
import * as z from "zod";
import type { ClusterKeys } from "../../cluster/ports/aws.ts";
import type { NodeId } from "../../contracts/ids.ts";
import { clusterSecrets } from "../../contracts/stored/first-start.ts";
import { fetchText, jsonIn } from "./secrets-manager.ts";

const Key = z.object({ key: z.string().min(1) });

/**
 * The keys that the function first-start has stored. They are never cached, since an agent that gets a rotated-out gossip
 * key can't join.
 */
export function createClusterKeys(client: SecretsManagerClient, deployment: string): ClusterKeys {
  const names = clusterSecrets(deployment);
  const read = async (name: string) =>
    jsonIn(Key, await fetchText(client, name), name, '{"key":"…"}').key;
  const forClient = async () => ({ consulGossipKey: await read(names.consulGossipKey) });
  // Derived from a secret seed and the server's id, so every call returns the same Consul token for a server.
  const serverToken = async (id: NodeId) => {
    const seed = await read(names.serverTokenSeed);
    return v4({ random: createHmac("sha256", seed).update(id).digest() });
  };
  return {
    forClient,
    serverToken,
    serverIntroduction: async (id, bootstrapExpect) => ({
      nodeName: id,
      consulToken: await serverToken(id),
      cluster: {
        ...(await forClient()),
        server: { nomadGossipKey: await read(names.nomadGossipKey), bootstrapExpect },
      },
    }),
  };
}
