import * as z from "zod";
import type { TaskImage } from "../../cluster/ports/workloads.ts";

/** The part of a Docker task's `config` that says where its image comes from. Nomad's API gives it no schema. */
export const ImageConfig = z.object({
  image: z.string().catch(""),
  force_pull: z.unknown().optional(),
  auth: z.unknown().optional(),
  load: z.unknown().optional(),
});

/** Only such a name is passed on to a machine. Docker accepts no other, but Nomad may still interpolate one. */
const IMAGE_NAME = /^[A-Za-z0-9][\w.:/@-]{0,399}$/;

/** A task's image, as Nomad's Docker driver gets it (`createImage`). Empty for other drivers. */
export function imagesOf(
  driver: string,
  config: z.infer<typeof ImageConfig> | null | undefined,
): TaskImage[] {
  if (driver !== "docker" || !config?.image) return [];
  const name = config.image.replace(/^https:\/\//, "");
  const unpullable = (caveat: string): TaskImage[] => [{ name, isPullable: false, caveat }];
  if (config.load) return unpullable("the task loads it from an artifact");
  if (config.auth) return unpullable("only the job has the credentials for it");
  if (!IMAGE_NAME.test(name)) return unpullable("only Nomad can resolve its name");
  const isLatest = name.endsWith(":latest") || !/:[^/]+$/.test(name);
  const cause = String(config.force_pull) === "true" ? "force_pull" : isLatest && "the tag latest";
  return [
    { name, isPullable: true, ...(cause && { caveat: `with ${cause}, Nomad pulls it again` }) },
  ];
}
