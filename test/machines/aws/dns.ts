import { RCODE, serveDns, TYPE } from "../dns-server.ts";
import { HUB } from "../settings.ts";

/** The VPC's resolver. It has A records only, and asks nobody else. */
export function startDns(addressesOf: (name: string) => readonly string[], at = HUB): void {
  serveDns(at, 53, (name, type) => {
    const known = addressesOf(name);
    if (known.length === 0) return { rcode: RCODE.nxdomain };
    if (type !== TYPE.a) return {};
    return {
      answers: known.map((ip) => ({ name, type, ttl: 5, data: ip.split(".").map(Number) })),
    };
  });
}
