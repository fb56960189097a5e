import { once } from "node:events";
import { createServer } from "node:http";
import { parentPort, Worker, workerData } from "node:worker_threads";

/**
 * Stand-ins on loopback for the instance metadata service (IMDSv2), as far as Nomad's fingerprint asks. They run in a thread
 * of their own: the fingerprint has two seconds for all its requests, and the tests' thread also runs Drover's functions.
 */
export function startFakeImds() {
  const worker = new Worker(import.meta.filename, { workerData: "imds", execArgv: [] });
  return {
    /** @returns the address of this instance's service. */
    async add(instanceId: string, zone = "eu-central-1a"): Promise<string> {
      const { port1, port2: reply } = new MessageChannel();
      worker.postMessage({ instanceId, zone, reply }, [reply]);
      const [address] = await once(port1, "message");
      return address;
    },
    close: () => worker.terminate(),
  };
}

function serve({ instanceId, zone, reply }) {
  const data: Record<string, string> = {
    // Without an AMI id the fingerprint gives up.
    "ami-id": "ami-0123456789abcdef0",
    hostname: "ip-10-0-0-12.eu-central-1.compute.internal",
    "local-hostname": "ip-10-0-0-12.eu-central-1.compute.internal",
    "instance-id": instanceId,
    "instance-life-cycle": "on-demand",
    "instance-type": "t3.medium",
    "local-ipv4": "127.0.0.1",
    mac: "02:00:00:00:00:01",
    "placement/availability-zone": zone,
  };
  const server = createServer((request, response) => {
    const path = request.url ?? "";
    if (request.method === "PUT" && path === "/latest/api/token") {
      response.setHeader("X-aws-ec2-metadata-token-ttl-seconds", "21600");
      response.end("token");
      return;
    }
    const value = data[path.replace(/^\/latest\/meta-data\//, "")];
    response.statusCode = value === undefined ? 404 : 200;
    response.end(value ?? "");
  });
  server.listen(0, "127.0.0.1", () =>
    reply.postMessage(`http://127.0.0.1:${server.address().port}`),
  );
}

if (workerData === "imds") parentPort.on("message", serve);
