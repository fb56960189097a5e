import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { ENVIRONMENT } from "../../../core/contracts/names.ts";
import { withHealing } from "../../helpers/observed.ts";
import { createDroversToken } from "./pools.ts";
import { backdateLeaders } from "./sweep.ts";
import { startTeam } from "./team.ts";

/** `startTeam`, with Drover deployed from the file of `drover init`, in the mode act and with healing. */
export async function startTeamWithDrover(...options: Parameters<typeof startTeam>) {
  const startedAt = new Date();
  const team = await startTeam(...options);
  const { nomad, folder, run } = team;
  writeFileSync(join(folder, "token.txt"), await createDroversToken(nomad));
  await run("drover init --group nomad-clients --token-file token.txt --yes");
  const file = join(folder, "drover.yaml");
  writeFileSync(file, withHealing(readFileSync(file, "utf8")));
  await run("drover deploy");
  await backdateLeaders(startedAt, process.env[ENVIRONMENT.table]);
  return team;
}
