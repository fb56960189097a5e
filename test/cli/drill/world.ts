import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Readable } from "node:stream";
import { S3Client } from "@aws-sdk/client-s3";
import { DynamoDBDocumentClient } from "@aws-sdk/lib-dynamodb";
import { onTestFinished, vi } from "vitest";
import { REAL } from "../../../cli/servers.ts";
import { VARIABLES } from "../../../core/clients/http/variables.ts";
import { startAwsFace } from "../../../local/aws/http.ts";
import { jsonAnswer, serveAnswers } from "../../../local/face.ts";
import { modelSurroundings } from "../../../local/in-process.ts";
import { LOCAL_BUS, LOCAL_TABLE } from "../../../local/stack/stack.ts";
import { WholeCluster } from "../../helpers/whole-cluster.ts";
import { drover } from "../in-process.ts";
import { AssetBucket } from "../plan/asset-bucket.ts";
import { DrillTasks } from "./tasks.ts";

export const EXAMPLE = readFileSync("examples/drill.yaml", "utf8").replaceAll(
  "123456789012",
  "111111111111",
);
export const DATABASE = ["database", "--kept-pool", "database"];

/** A deployed cluster, and the shipped command on it. Virtual time passes whenever the command pauses. */
export async function startDrills(text = EXAMPLE) {
  const world = await WholeCluster.deployed(text);
  const { aws, nomad, clock } = world;
  const [tasks, bucket] = [new DrillTasks(world), new AssetBucket()];
  const folder = mkdtempSync(join(tmpdir(), "drover-drill-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "drover.yaml"), text);
  const face = await startAwsFace(aws);
  onTestFinished(face.close);
  const environment: Record<string, string> = {
    AWS_ENDPOINT_URL: face.endpoint,
    DROVER_CONFIG_FILE: join(folder, "drover.yaml"),
    DROVER_TABLE: LOCAL_TABLE,
    DROVER_BUS: LOCAL_BUS,
  };
  /** The server behind NOMAD_ADDR. */
  const agent = { Name: "a-follower.global" };
  for (const product of ["nomad", "consul", "vault"] as const) {
    const { address } = world.config[product];
    const model = modelSurroundings(world, world.table).transportTo(product, address);
    const servers = world.servers.transportTo(product, address, tasks.around(model));
    const served = await serveAnswers(({ url: path, body, ...request }) =>
      path.startsWith("/v1/agent/self")
        ? jsonAnswer({ member: agent })
        : servers.send({ ...request, path, body: body || undefined }).catch(() => undefined),
    );
    onTestFinished(served.close);
    environment[VARIABLES[product].address] = served.address;
    environment[VARIABLES[product].token] = world[product].managementToken;
  }
  vi.spyOn(REAL, "now").mockImplementation(() => clock.now());
  vi.spyOn(REAL, "pause").mockImplementation((seconds) => clock.advance(seconds));
  vi.spyOn(S3Client.prototype, "send").mockImplementation((command) => bucket.answer(command));
  vi.spyOn(DynamoDBDocumentClient.prototype, "send").mockImplementation(world.table.open().send);

  const running = () => aws.ec2.list().flatMap(({ id, state }) => (state === "running" ? id : []));
  const jobs = () => [...nomad.state.jobs.keys()].filter((key) => key.includes("drover-drill"));
  return {
    ...{ world, tasks, bucket, folder, environment, agent, jobs },
    /** Runs an action once, in the first second in which a condition holds. */
    when(holds: () => unknown, action: () => unknown): void {
      const look = () => (holds() ? action() : clock.in(1, look));
      look();
    },
    /** @returns also the first finding's text, the instances that have ended, and all that the command has left. */
    async drill(...args: string[]) {
      const before = running();
      const { code, stdout, stderr } = await drover(["drill", "--json", ...args], environment);
      const findings = JSON.parse(stdout || "[]");
      // Vitest shows it if the test fails.
      console.info(stderr, stdout);
      const left = [...jobs(), ...tasks.stored.keys(), tasks.rows, bucket.text].filter(Boolean);
      const ended = before.filter((id) => !running().includes(id));
      return { code, text: findings[0]?.text ?? stderr, findings, stderr, ended, left };
    },
  };
}

/** A person at a terminal, who answers each question that the command prints. */
export function typing(answer: (question: string) => string | Promise<string>): void {
  async function* lines() {
    yield `${await answer(vi.mocked(console.error).mock.lastCall[0])}\n`;
  }
  vi.spyOn(process, "stdin", "get").mockImplementation(() =>
    Object.assign(Readable.from(lines()), { isTTY: true }),
  );
}

export function pressCtrlC(): void {
  process.listeners("SIGHUP").at(-1)("SIGINT");
}
