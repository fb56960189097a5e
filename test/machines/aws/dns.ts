import { createSocket } from "node:dgram";
import { HUB } from "../settings.ts";

const HEADER_BYTES = 12;
const A = 1;
const NO_SUCH_NAME = 3;

/** The VPC's resolver. It has A records only, and asks nobody else. */
export function startDns(addressesOf: (name: string) => readonly string[]): void {
  const socket = createSocket("udp4", (query, sender) => {
    const labels = [];
    let at = HEADER_BYTES;
    for (let length = query[at]; length; length = query[at]) {
      labels.push(query.toString("ascii", at + 1, at + 1 + length));
      at += 1 + length;
    }
    const known = addressesOf(labels.join(".").toLowerCase());
    // The name of the question, the type, the class, a TTL of 5 s, and four bytes.
    const records = (query.readUInt16BE(at + 1) === A ? known : []).map((address) =>
      Buffer.of(
        0xc0,
        HEADER_BYTES,
        0,
        A,
        0,
        1,
        0,
        0,
        0,
        5,
        0,
        4,
        ...address.split(".").map(Number),
      ),
    );
    const code = known.length > 0 ? 0 : NO_SUCH_NAME;
    const flagsAndCounts = Buffer.of(0x81, 0x80 + code, 0, 1, 0, records.length, 0, 0, 0, 0);
    const [id, question] = [query.subarray(0, 2), query.subarray(HEADER_BYTES, at + 5)];
    socket.send([id, flagsAndCounts, question, ...records], sender.port, sender.address);
  });
  socket.bind(53, HUB);
}
