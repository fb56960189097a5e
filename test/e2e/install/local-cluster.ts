import { spawn } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";

/** Starts an installed `drover local` on a free port. @returns also `env` with the variables that it prints. */
export async function startLocal(bin: string, env: NodeJS.ProcessEnv) {
  const child = spawn(bin, ["local", "--json", "--port", "0"], {
    env,
    stdio: ["ignore", "pipe", "inherit"],
  });
  const ended = once(child, "exit");
  const { value } = await createInterface(child.stdout)[Symbol.asyncIterator]().next();
  if (!value) throw new Error("drover local has not started");
  return {
    env: { ...env, ...JSON.parse(value).environment },
    stop: async () => void (child.kill("SIGINT") && (await ended)),
  };
}
