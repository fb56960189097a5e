import { spawn } from "node:child_process";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { expect, it } from "vitest";
import { NODE_COMPILE_CACHE } from "../helpers/cli.ts";
import { REPOSITORY } from "../helpers/samples.ts";

/** Runs `drover` with nobody who reads its output. */
async function unread(args, environment = {}) {
  const env = { NODE_COMPILE_CACHE, ...process.env, ...environment };
  const child = spawn(process.execPath, ["bin/drover.js", ...args], { cwd: REPOSITORY, env });
  child.stdout.destroy();
  const [stderr, [code]] = await Promise.all([text(child.stderr), once(child, "close")]);
  return { code, stderr };
}

it("a command goes on when its reader has left", async () => {
  expect(await unread(["--help"])).toEqual({ code: 0, stderr: "" });
});

it("drover logs --follow ends when its reader has left", async ({ onTestFinished }) => {
  const line = { namespace: "default", job: "hello", group: "g", task: "t", allocation: "a" };
  let id = 0;
  const aws = createServer((_request, response) => {
    const message = JSON.stringify({ ...line, time: new Date(), message: "up" });
    response.end(JSON.stringify({ events: [{ eventId: `${id++}`, message }] }));
  });
  await once(aws.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => aws.close());
  const { code, stderr } = await unread(
    ["logs", "hello", "--follow", "--config", "examples/production.yaml"],
    { AWS_ENDPOINT_URL: `http://127.0.0.1:${aws.address().port}` },
  );
  expect(stderr).not.toContain("EPIPE");
  expect(code).toBe(0);
});
