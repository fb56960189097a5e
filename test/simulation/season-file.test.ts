import dns from "node:dns";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished, vi } from "vitest";
import { parse } from "yaml";
import { startAwsFace } from "../../local/aws/http.ts";
import { startNomadFace } from "../../local/nomad/http.ts";
import { drover } from "../cli/in-process.ts";
import { AttachedCluster } from "./season/attached.ts";

const FILE = join(import.meta.dirname, "season/attached.yaml");

/** What `drover init` advises, in the file or on the terminal, and the edit that follows it. */
const EDITS = [
  { advice: "Set it to act", from: /^mode: observe/m, to: "mode: act" },
  {
    advice: "set heal.enabled: true for each group",
    from: /enabled: false/g,
    to: "enabled: true",
  },
  {
    advice: "set heal.probeJob for each group",
    from: / heal:\n/g,
    to: "$&      probeJob: { id: node-probe }\n",
  },
  { advice: "To exempt jobs", from: /# (?=rules:)/g, to: "" },
  {
    advice: 'add the section consul: "drover docs join consul"',
    from: /$/,
    to: "consul:\n  address: http://consul.shop.test:8500\n  tokenSecret: drover/consul-token\n",
  },
];

it("the attached season's file is what drover init writes for its cluster, edited as that advises", async () => {
  const groups = [{ prefix: "clients-" }, { name: "build", join: { nodePool: "build" } }];
  const world = new AttachedCluster({ ...parse(readFileSync(FILE, "utf8")), groups });
  await world.deploy([]);
  const { written, printed } = await init(world);
  let edited = written;
  for (const { advice, from, to } of EDITS) {
    expect(written + printed).toContain(advice);
    expect(edited).toMatch(from);
    edited = edited.replace(from, to);
  }
  await expect(edited).toMatchFileSnapshot(FILE);
  // New advice may call for another edit.
  await expect(printed).toMatchFileSnapshot("season/attached-advice.txt");
});

/** Runs `drover init` beside the cluster. The results lack this run's folder. */
async function init(world: AttachedCluster) {
  const aws = await startAwsFace(world.aws);
  const nomad = await startNomadFace(world.nomad);
  for (const face of [aws, nomad]) onTestFinished(() => face.close());
  const folder = mkdtempSync(join(tmpdir(), "drover-init-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  // Nomad's name is in a private zone, so the shell reaches it through a tunnel.
  const unknown = Object.assign(new Error("no such name"), { code: "ENOTFOUND" });
  vi.spyOn(dns, "lookup").mockImplementation((...args) => process.nextTick(args.at(-1), unknown));
  vi.spyOn(dns.promises, "lookup").mockRejectedValue(unknown);

  const output = join(folder, "drover.yaml");
  const { code, stdout, stderr } = await drover(
    [
      ...["init", "--yes", "--name", "shop", "--output", output],
      ...["--secret", "drover/nomad-token", "--alarm-email", "operations@shop.test"],
      ...["--operator", `arn:aws:iam::${world.aws.account}:role/operators`],
      ...["--nomad", "http://nomad.shop.test:4646", "--group", "clients-1.1", "build"],
    ],
    {
      AWS_ENDPOINT_URL: aws.endpoint,
      AWS_REGION: world.aws.region,
      NOMAD_ADDR: nomad.address,
      CONSUL_HTTP_ADDR: undefined,
      NOMAD_TOKEN: world.nomad.createToken({ node: "read" }),
    },
  );
  expect(code, stderr).toBe(0);
  return {
    written: readFileSync(output, "utf8").replace(/^# yaml-language-server.*\n/, ""),
    printed: stdout.replaceAll(output, "drover.yaml"),
  };
}
