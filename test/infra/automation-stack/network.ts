import { IpAddresses } from "aws-cdk-lib/aws-ec2";
import { expect, it } from "vitest";
import { parseConfig } from "../../../core/contracts/config/index.ts";
import { EXAMPLES } from "./examples.ts";
import { synthesize } from "./sample-stack.ts";

it.each([
  ["10.20.8.0/20", "10.20.0.0/20", "10.20.16.0/20"],
  ["192.168.0.1/16", "192.168.0.0/16", "192.169.0.0/16"],
])(
  "%s is read, but refused at synthesis, with the range that keeps its VPC",
  async (cidr, meant, real) => {
    const deployed = structuredClone(EXAMPLES.small.config);
    deployed.cluster.network.cidr = cidr;
    await expect(synthesize(parseConfig(deployed, "it"))).rejects.toThrow(
      `did you mean ${meant}? If it is deployed already, write ${real},`,
    );
    const rangesOf = (vpcCidr: string) => {
      const addresses = IpAddresses.cidr(vpcCidr);
      const requestedSubnets = Array.from({ length: 6 }, () => ({ configuration: {} }));
      return [
        addresses.allocateVpcCidr(),
        addresses.allocateSubnetsCidr({ vpcCidr, requestedSubnets }),
      ];
    };
    expect(rangesOf(real)).toEqual(rangesOf(cidr));
  },
);
