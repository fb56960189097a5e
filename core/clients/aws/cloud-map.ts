import {
  DeregisterInstanceCommand,
  ListInstancesCommand,
  RegisterInstanceCommand,
  type ServiceDiscoveryClient,
} from "@aws-sdk/client-servicediscovery";
import type { ServerDnsRecords } from "../../cluster/ports/servers.ts";
import { isNamed, sdkCall, sdkCallOr } from "./sdk.ts";

const SYSTEM = "cloud-map";

/** The servers' DNS records, as the instances of a service in AWS Cloud Map. */
export function createServerDnsRecords(
  client: ServiceDiscoveryClient,
  ServiceId: string,
): ServerDnsRecords {
  // Another function has just requested a change to the same record.
  const isConcurrentChange = (error: unknown) =>
    isNamed(error, "DuplicateRequest") || isNamed(error, "InstanceNotFound");
  return {
    list: () =>
      sdkCall(SYSTEM, "servicediscovery:ListInstances", async () => {
        // One page holds 100 instances, so there is no need to paginate.
        const { Instances = [] } = await client.send(new ListInstancesCommand({ ServiceId }));
        return new Map(
          Instances.map(({ Id = "", Attributes }) => [Id, Attributes?.AWS_INSTANCE_IPV4]),
        );
      }),
    async add(InstanceId, address) {
      const input = { ServiceId, InstanceId, Attributes: { AWS_INSTANCE_IPV4: address } };
      await sdkCallOr(
        SYSTEM,
        "servicediscovery:RegisterInstance",
        isConcurrentChange,
        undefined,
        () => client.send(new RegisterInstanceCommand(input)),
      );
    },
    async remove(InstanceId) {
      await sdkCallOr(
        SYSTEM,
        "servicediscovery:DeregisterInstance",
        isConcurrentChange,
        undefined,
        () => client.send(new DeregisterInstanceCommand({ ServiceId, InstanceId })),
      );
    },
  };
}
