import { EC2Client } from "@aws-sdk/client-ec2";
import { IAMClient } from "@aws-sdk/client-iam";
import { LambdaClient } from "@aws-sdk/client-lambda";
import { ServiceQuotasClient } from "@aws-sdk/client-service-quotas";
import { expect, it, vi } from "vitest";
import { checkQuotas, createServiceLinkedRole } from "../../cli/deploy/account.ts";
import { readConfigFile } from "../../core/contracts/config/file.ts";
import { REPOSITORY } from "../helpers/samples.ts";

const [small, production, attach, drill] = ["small", "production", "attach", "drill"].map((name) =>
  readConfigFile(`${REPOSITORY}/examples/${name}.yaml`),
);
const withPool = (pool) => ({
  ...small,
  cluster: { ...small.cluster, pools: [{ ...small.cluster.pools[0], ...pool }] },
});
const mapping = {
  Type: "AWS::Lambda::EventSourceMapping",
  Properties: { ScalingConfig: { MaximumConcurrency: 9 } },
};

/** Graviton's `medium` has one vCPU, except in the burstable family. */
const vcpusOf = (type: string) => (/^[cmr]\dg\w*\.medium$/.test(type) ? 1 : 2);
const MIXED = withPool({ instanceTypes: ["t4g.medium", "m6g.medium"], minSize: 2 });

/** A quota that is left out is denied. @returns the warnings and the error. */
async function check(config, { onDemand, spot, lambda }): Promise<string> {
  const orDenied = (value, answer) =>
    value === undefined ? Promise.reject(new Error("denied")) : Promise.resolve(answer);
  vi.spyOn(EC2Client.prototype, "send").mockImplementation(async ({ input }) => ({
    InstanceTypes: input.InstanceTypes.map((type) => ({
      VCpuInfo: { DefaultVCpus: vcpusOf(type) },
    })),
  }));
  vi.spyOn(LambdaClient.prototype, "send").mockImplementation(() =>
    orDenied(lambda, { AccountLimit: { UnreservedConcurrentExecutions: lambda } }),
  );
  vi.spyOn(ServiceQuotasClient.prototype, "send").mockImplementation(({ input }) => {
    const Value = { "L-1216C47A": onDemand, "L-34B43A08": spot }[input.QuotaCode];
    return orDenied(Value, { Quota: { Value } });
  });
  const lines = [];
  vi.spyOn(console, "error").mockImplementation((line) => lines.push(line));
  await checkQuotas([{ resources: { a: mapping, b: mapping } }], config).catch(({ message }) =>
    lines.push(`error: ${message}`),
  );
  return lines.join("\n");
}

it.each([
  [{ onDemand: 6, spot: 0, lambda: 18 }, /^$/, small],
  [{ onDemand: 4 }, /^warning: .* 4 to start, and 6 to/, small],
  [{ onDemand: 19 }, /^error: .* 20 to start.*\n.*L-1216C47A/, production],
  [{ onDemand: 22, spot: 0 }, /^warning: .*Spot.* 0 to start, and 4 to/, production],
  [
    { onDemand: 5, spot: 1 },
    /^error: .* 6 to start.*Spot.* 2 to start/s,
    withPool({ minSize: 3, spotPercent: 50 }),
  ],
  [{ onDemand: 4 }, /^$/, withPool({ instanceTypes: ["inf2.xlarge"] })],
  [{ onDemand: 0, lambda: 10 }, /^warning: Lambda.* is 10, and Drover may need 18.*\n.*$/, attach],
  // The quotas of a new account.
  [{ onDemand: 5, spot: 5 }, /^$/, drill],
  [{ onDemand: 3 }, /^error: .* 4 to start/, MIXED],
  [{ onDemand: 4 }, /^warning: .* 4 to start/, MIXED],
  [{ onDemand: 7 }, /^warning: .*largest types, it needs 8/, MIXED],
  [{ onDemand: 8 }, /^$/, MIXED],
  [{ spot: 4 }, /^warning: .*largest types, it needs 8/, production],
  [
    { onDemand: 4 },
    /^warning: .* 2 to start.*needs 6/,
    withPool({ instanceTypes: ["inf2.xlarge", "m7i.large"] }),
  ],
  [{}, /^$/, production],
])("with the quotas %j it says %s", async (quotas, expected, config) => {
  expect(await check(config, quotas)).toMatch(expected);
});

it("creates Auto Scaling's role only for a new cluster, and goes on if it may not", async () => {
  const send = vi.spyOn(IAMClient.prototype, "send").mockRejectedValue(new Error("denied"));
  for (const config of [attach, small]) await createServiceLinkedRole(config);
  expect(send.mock.calls.map(([{ input }]) => input)).toEqual([
    { AWSServiceName: "autoscaling.amazonaws.com" },
  ]);
});
