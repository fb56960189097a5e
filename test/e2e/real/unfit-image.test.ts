import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, it, onTestFinished } from "vitest";
import { parseDocument } from "yaml";
import { RunEvent } from "../../../core/contracts/events/outcomes.ts";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import { operator } from "../../contract-suites/nomad/clusters.ts";
import { jobBody } from "../../contract-suites/nomad/jobs.ts";
import { withHealing } from "../../helpers/observed.ts";
import { createDroversToken } from "../world/pools.ts";
import { backdateLeaders } from "../world/sweep.ts";
import { startTeam } from "../world/team.ts";

const OLD = [1, 2, 3].map((n) => `i-00000000000c0c00${n}`);
const PORTMAP = `\${attr.plugins.cni.version.portmap}`;

/** The clients have no network namespaces, so the job states the constraint that Nomad adds for a bridge network. */
const API = {
  id: "api",
  count: 3,
  group: {
    Constraints: [{ LTarget: PORTMAP, Operand: "semver", RTarget: ">= 0.4.0" }],
    Services: [{ Name: "api", Provider: "nomad" }],
  },
};
/** Nomad fills in the template's `change_mode`. */
const SHOP = {
  id: "shop",
  count: 2,
  task: {
    Templates: [
      { DestPath: "local/api", EmbeddedTmpl: '{{ range nomadService "api" }}{{ .ID }}{{ end }}' },
    ],
  },
};

/** A folder with a CNI plugin that only tells Nomad its version. */
function pluginFolder(): string {
  const folder = mkdtempSync(join(tmpdir(), "drover-cni-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  const script = "#!/bin/sh\necho 'CNI portmap plugin v1.5.0'\n";
  writeFileSync(join(folder, "portmap"), script, { mode: 0o755 });
  return folder;
}

it("an image that lacks an attribute which a service needs costs no old node", async () => {
  const startedAt = new Date();
  const { nomad, aws, folder, run } = await startTeam(OLD, { cni_path: pluginFolder() });
  writeFileSync(join(folder, "token.txt"), await createDroversToken(nomad));
  await run("drover init --group nomad-clients --token-file token.txt --yes");
  const file = join(folder, "drover.yaml");
  const config = parseDocument(withHealing(readFileSync(file, "utf8")));
  config.setIn(["groups", 0, "join", "timeoutSeconds"], 60);
  writeFileSync(file, config.toString());
  await run("drover deploy");
  await backdateLeaders(startedAt, process.env[ENVIRONMENT.table]);
  const get = (path: string) => operator(nomad, "GET", `/v1/${path}`);
  for (const job of [API, SHOP]) {
    await operator(nomad, "POST", "/v1/jobs", jobBody(job));
    await expect
      .poll(async () => (await get(`job/${job.id}/deployment`))?.Status)
      .toBe("successful");
  }
  expect((await run("drover services --problems")).replace(/\s+/g, " ")).toMatch(
    /shop, group g:.* whenever a replica of api moves/,
  );
  const running = async () =>
    (await get("job/api/allocations"))
      .flatMap(({ ID, ClientStatus }) => (ClientStatus === "running" ? ID : []))
      .sort();
  const before = await running();
  const ends: RunEvent["detail"][] = [];
  aws.eventBridge.onEvent((event) => {
    const { data } = RunEvent.safeParse(event);
    if (data && data.detail.outcome !== "started") ends.push(data.detail);
  });

  const { launchTemplate, members } = aws.autoScaling.group("nomad-clients");
  launchTemplate.latest += 1;
  await run("drover run roll-group nomad-clients --reason 'a new image' --settle 30s");
  await expect.poll(() => ends).toHaveLength(1);

  expect(ends[0].outcome).toBe("stopped");
  expect(ends[0].why).toContain(`can't run api (constraint ${PORTMAP} semver >= 0.4.0)`);
  expect(ends[0].why).toContain("--accept-downtime api");
  expect(OLD.filter((id) => members.get(id)?.lifecycleState === "InService")).toEqual(OLD);
  expect(await running()).toEqual(before);
});
