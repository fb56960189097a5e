import { connect } from "node:net";
import type { Probe } from "../cluster/ports/index.ts";

/** Enough for one lost SYN, which Linux sends again after a second. */
const TIMEOUT_MS = 2_500;

/** Opens a TCP connection, and sends nothing. */
export const probeTcp: Probe = (host, port) =>
  new Promise((resolve) => {
    const socket = connect({ host, port, timeout: TIMEOUT_MS });
    const end = (result: Awaited<ReturnType<Probe>>): void => {
      socket.destroy();
      resolve(result);
    };
    socket.on("connect", () => end("open"));
    socket.on("timeout", () => end("blocked"));
    socket.on("error", ({ code }: NodeJS.ErrnoException) =>
      end(code === "ECONNREFUSED" ? "refused" : "blocked"),
    );
  });
