import { createHash } from "node:crypto";

/** Where the disk of a pool's volume is mounted. A name that does not suit a path, fstab or a mount unit is hashed. */
export function volumePath(name: string): string {
  const isPlain = /^[a-zA-Z0-9][\w.-]{0,39}$/.test(name);
  const folder = isPlain
    ? name
    : `_${createHash("sha256").update(name).digest("hex").slice(0, 16)}`;
  return `/srv/volumes/${folder}`;
}
