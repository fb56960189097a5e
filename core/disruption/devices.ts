import type { DeviceRequest, Host } from "../cluster/ports/hosts.ts";

/**
 * Chooses free devices of the host. As in Nomad, all devices for one request are of the same model.
 * @returns the devices, or the first request that can't be met. Unknown devices meet every request.
 */
export function assignDevices(
  requests: readonly DeviceRequest[],
  { devices, allocations }: Host,
): { readonly assigned: readonly string[]; readonly unmet?: DeviceRequest } {
  const assigned: string[] = [];
  if (!devices) return { assigned };
  const used = allocations.flatMap((each) => each.devices ?? []);
  for (const request of requests) {
    const model = devices.find(
      (each) =>
        isRequested(each, request) &&
        countOf(each, devices) - countOf(each, [...used, ...assigned]) >= request.count,
    );
    if (!model) return { assigned, unmet: request };
    assigned.push(...Array<string>(request.count).fill(model));
  }
  return { assigned };
}

function isRequested(device: string, { name }: DeviceRequest): boolean {
  const [vendor, type] = device.split("/");
  return [type, `${vendor}/${type}`, device].includes(name);
}

function countOf(model: string, devices: readonly string[]): number {
  return devices.filter((each) => each === model).length;
}
