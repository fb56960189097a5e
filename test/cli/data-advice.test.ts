import { expect, it, onTestFinished } from "vitest";
import { ID, startCliWorld } from "../helpers/cli.ts";
import { drover } from "./in-process.ts";

it("status describes the shell command and the command that deletes the data, each where it stands", async () => {
  const { inventory, environment, stop } = await startCliWorld();
  onTestFinished(stop);
  const notes = {
    ...{ namespace: "default", jobId: "notes", group: "db", localData: ["host path /srv/notes"] },
    ...{ hasMigratingDisk: false, isReplicated: false, state: "left" },
  };
  await inventory.update(async () => new Map([[ID, [notes]]]));

  const { stdout } = await drover(["status"], environment);

  expect(stdout.replace(/\s+/g, " ")).toMatch(
    /To open a shell on the instance: aws ssm start-session .* which deletes the data: drover run replace-nodes/,
  );
});
