import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, it } from "vitest";
import { outsideGate } from "../../helpers/gate.ts";
import { REPOSITORY } from "../../helpers/samples.ts";
import { drover } from "../in-process.ts";
import { COLOUR_TERMINAL, pretendTerminal } from "../terminal.ts";

/** 0.4.0 has deployed it. Today's rules refuse its range. */
const RELEASED = join(REPOSITORY, "test/fixtures/edits/released.yaml");
const ALIGNED = readFileSync(RELEASED, "utf8").replace("10.20.8.0", "10.20.16.0");
const folder = mkdtempSync(join(tmpdir(), "drover-plan-"));
afterAll(() => rmSync(folder, { recursive: true }));

async function planOf(...texts: [string, string]) {
  const files = texts.map((text, index) => {
    writeFileSync(join(folder, `${index}.yaml`), text);
    return join(folder, `${index}.yaml`);
  });
  const { code, stdout } = await drover([
    "plan",
    "--json",
    "--detailed-exitcode",
    "--from",
    ...files,
  ]);
  return { code, ...JSON.parse(stdout) };
}

outsideGate(() => {
  it("plan --from takes an old file whose range has to be aligned, and calls the repair safe", async () => {
    expect(await planOf(readFileSync(RELEASED, "utf8"), ALIGNED)).toMatchObject({
      code: 2,
      verdict: "safe",
      changes: [{ path: "cluster.network.cidr", from: "10.20.8.0/20", to: "10.20.16.0/20" }],
      pending: [],
    });
  });

  it("only in a terminal does the plan say that it is working, and colour its verdicts", async () => {
    const file = join(folder, "aligned.yaml");
    writeFileSync(file, ALIGNED);
    const plan = () => drover(["plan", "--from", RELEASED, file], COLOUR_TERMINAL);
    expect(JSON.stringify(await plan())).not.toMatch(/Synthesizing|u001b/);
    pretendTerminal();
    const { stdout, stderr } = await plan();
    expect(stderr).toMatch(/^Deployment shop .*\nSynthesizing/);
    for (const label of ["safe", "Verdict: safe"]) expect(stdout).toContain(`\u001b[32m${label}`);
  });

  it("plan --from compares the fields of an old file that can't be synthesized", async () => {
    const withRole = (job) =>
      `${ALIGNED}platform: { jobRoles: [{ job: ${job}, policyArns: ["arn:aws:iam::aws:policy/ReadOnlyAccess"] }] }`;
    const { verdict, changes, cost } = await planOf(withRole("a".repeat(60)), withRole("a"));
    expect([verdict, cost]).toEqual(["warning", null]);
    expect(changes.map(({ path }) => path)).toEqual(
      expect.arrayContaining(["deployment", "platform.jobRoles.default/a"]),
    );
  });
});

it("plan --from finds nothing pending in an unchanged file, and lists its warnings", async () => {
  const small = ALIGNED.replace("instanceType: t4g.medium", "instanceType: t4g.nano");
  expect(await planOf(small, small)).toMatchObject({
    code: 0,
    changes: [],
    warnings: expect.arrayContaining([expect.stringContaining("cluster.servers")]),
  });
});

outsideGate(() => {
  it("plan --from says that it can't compare a script which both files read", async () => {
    writeFileSync(join(folder, "setup.sh"), "#!/bin/sh\ntrue\n");
    const small = readFileSync(join(REPOSITORY, "examples/small.yaml"), "utf8");
    const file = small.replace("  servers:\n", "$&    setup: { scriptFile: setup.sh }\n");
    expect(await planOf(file, file)).toMatchObject({
      code: 0,
      warnings: expect.arrayContaining([expect.stringContaining("reads today's setup.sh")]),
    });
  });

  it("the throwaway cluster gets no advice to lock its snapshots, and has no role to fill in", async () => {
    const drill = readFileSync(join(REPOSITORY, "examples/drill.yaml"), "utf8");
    const { warnings } = await planOf(drill, drill);
    expect(warnings.join()).not.toMatch(/objectLock|placeholder/);
  });
});
