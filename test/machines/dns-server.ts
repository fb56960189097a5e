import { createSocket, type Socket } from "node:dgram";

export const TYPE = { a: 1, srv: 33 };
export const RCODE = { servfail: 2, nxdomain: 3 };
const HEADER_BYTES = 12;

interface DnsRecord {
  readonly name: string;
  readonly type: number;
  /** Up to 255 seconds. */
  readonly ttl: number;
  readonly data: readonly number[];
}

interface Reply {
  readonly rcode?: number;
  readonly answers?: readonly DnsRecord[];
  readonly additional?: readonly DnsRecord[];
}

/** Answers DNS queries over UDP. */
export function serveDns(
  address: string,
  port: number,
  reply: (name: string, type: number) => Reply,
): Socket {
  const socket = createSocket("udp4", (query, sender) => {
    const labels = [];
    let at = HEADER_BYTES;
    for (let length = query[at]; length; length = query[at]) {
      labels.push(query.toString("ascii", at + 1, at + 1 + length));
      at += 1 + length;
    }
    const asked = labels.join(".").toLowerCase();
    const { rcode = 0, answers = [], additional = [] } = reply(asked, query.readUInt16BE(at + 1));
    const records = [...answers, ...additional].map(({ name, type, ttl, data }) =>
      Buffer.of(...encodeName(name), 0, type, 0, 1, 0, 0, 0, ttl, 0, data.length, ...data),
    );
    const flags = Buffer.of(0x81, 0x80 + rcode);
    const counts = Buffer.of(0, 1, 0, answers.length, 0, 0, 0, additional.length);
    const [id, question] = [query.subarray(0, 2), query.subarray(HEADER_BYTES, at + 5)];
    socket.send([id, flags, counts, question, ...records], sender.port, sender.address);
  });
  return socket.bind(port, address);
}

export function encodeName(name: string): number[] {
  return [...name.split(".").flatMap((label) => [label.length, ...Buffer.from(label)]), 0];
}
