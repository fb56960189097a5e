import { expect } from "vitest";
import { allocationOf, api, on, run, until } from "./cluster.ts";
import { request, step } from "./requests.ts";

/** docs/tasks/bring-your-jobs.md, with notes.nomad.hcl. */
export function jobFromElsewhere() {
  step("it is placed, and Traefik routes to its service in Nomad", async () => {
    await run("nomad", "job", "run", "test/machines/story/notes.nomad.hcl");
    await until(async () => expect((await request("notes")).text).toBe("200 started\n"));
  });

  step(
    "its writable Docker mount keeps its node, and Drover names the rule that would not",
    async () => {
      const { ID, NodeName: id, NodeID } = await allocationOf("notes");
      const why = ["--reason", "a test"];
      await run("drover", "run", "replace-nodes", id, "--id", "notes", ...why);
      await until(async () => {
        expect(await run("drover", "history", id)).toMatch(/waits: notes .*leaveData: true[^;]*$/);
      });
      await run("drover", "run", "stop-run", "notes", ...why, "--follow");
      await until(async () =>
        expect(await run("drover", "history", id)).toMatch(/finished, released/),
      );

      expect(await api("nomad", `node/${NodeID}`)).toMatchObject({
        SchedulingEligibility: "eligible",
        LastDrain: null,
      });
      expect(await allocationOf("notes")).toMatchObject({ ID });
      expect(await on(id, "cat /srv/notes/index.html")).toBe("started");
      await run("nomad", "job", "stop", "-purge", "notes");
      await until(async () => expect(await on(id, "docker ps")).not.toContain("notes"));
    },
  );
}
