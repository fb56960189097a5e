// A new version of a job no longer mounts a host path. Its canary is not promoted, so the replicas still write there.
import { expect, it } from "vitest";
import { Services } from "../helpers/services.ts";

it("local data blocks a drain although the job's latest version has none", async () => {
  const job = { id: "notes", count: 2, distinctHosts: true };
  const world = await Services.atWork({}, { ...job, dockerVolumes: ["/srv/notes:/notes"] });
  const [replica] = world.running();
  await world.startWork({ id: "notes", count: 2, image: "next", canaries: 1 });
  world.askFor("Replace");
  await world.clock.advance(120);
  expect((await world.record())?.progress.blockers).toMatchObject([
    { blocker: "local-data" },
    { blocker: "deployment" },
  ]);
  expect(world.running()).toContain(replica);
});
