import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";

const IS_INSIDE = "DROVER_E2E_OWN_NETWORK";

/** The bridge has no ports and there is no default route. Its address is for programs that look for a private one. */
const SET_UP = `(
  PATH=$PATH:/usr/sbin:/sbin
  ip link set lo up
  ip link add bridge0 up type bridge
  ip address add 10.78.0.1/32 dev bridge0
)
exec "$@"`;
const UNSHARE = ["--net", "sh", "-ec", SET_UP, "sh"];

/**
 * Runs this process's command again in a new network namespace, where no other suite can take its ports.
 * @returns its exit code, or undefined if the caller has to do the work: it is in that namespace, or can't have one.
 */
export async function rerunInOwnNetwork(interrupted: AbortSignal): Promise<number | undefined> {
  if (process.env[IS_INSIDE]) return undefined;
  if (spawnSync("unshare", [...UNSHARE, "true"]).status !== 0) {
    console.log("using this machine's loopback: a network namespace needs Linux, root and `ip`");
    return undefined;
  }
  interrupted.throwIfAborted();
  const env = { ...process.env, [IS_INSIDE]: "true" };
  const child = spawn("unshare", [...UNSHARE, ...process.argv], { env, stdio: "inherit" });
  interrupted.addEventListener("abort", () => child.kill());
  const [code] = await once(child, "exit");
  return code ?? 1;
}
