import { describe, expect, it, onTestFinished } from "vitest";
import type { ApiClientOptions } from "../../core/clients/http/api.ts";
import {
  createSweepConsulClient,
  createSweepNomadClient,
} from "../../lambdas/sweep/clients/cluster.ts";

type Server = Pick<ApiClientOptions, "address" | "transport">;

/** A server whose cluster has lost its quorum. */
export function leaderlessContract(
  name: string,
  product: "nomad" | "consul",
  start: () => Promise<Server>,
) {
  describe(`${name} without a leader`, () => {
    it("holds a read beyond Drover's timeout, and still says that it has no leader", async () => {
      const server = { ...(await start()), token: async () => undefined, retry: { retries: 0 } };
      function open(options = {}) {
        const create = product === "nomad" ? createSweepNomadClient : createSweepConsulClient;
        const client = create({ ...server, ...options });
        onTestFinished(client.close);
        return { ...client, read: "nodes" in client ? client.nodes : client.entries };
      }
      await expect.poll(open().hasLeader).toBe(false);
      await expect(open().read()).rejects.toThrow("no answer");
      const patient = {
        requestTimeoutSeconds: 60,
        retry: { retries: 0, totalMilliseconds: 60_000 },
      };
      await expect(open(patient).read()).rejects.toThrow("No cluster leader");
    });
  });
}
