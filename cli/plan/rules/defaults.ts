import { Group } from "../../../core/contracts/config/groups.ts";
import { Logins, Team } from "../../../core/contracts/config/logins.ts";
import { Site } from "../../../core/contracts/config/platform-parts.ts";
import { Pool } from "../../../core/contracts/config/pools.ts";

type Fields = Readonly<Record<string, unknown>>;

/**
 * What a new entry is compared with: the same entry with its defaults. It keeps the required fields, and those whose rules only
 * protect something that exists, such as the data on a disk.
 *
 * The other lists need no line. A new trigger or rotation has the worst verdict of its fields anyway, and the rules of job
 * roles and external services only judge losses.
 */
export const DEFAULTS: Readonly<Record<string, (entry: Fields) => object>> = {
  "groups.*": ({ name, prefix }) => Group.parse({ name, prefix }),
  "cluster.pools.*": ({
    name,
    instanceTypes,
    attributes,
    minSize,
    maxSize,
    zone,
    volumes,
    volumeGigabytes,
  }) => ({
    // A kept volume changes the defaults of `drain`.
    ...Pool.parse({ name, instanceTypes, attributes, minSize, maxSize, zone, volumes }),
    volumeGigabytes,
    volumes: [],
  }),
  // The first teams come with this section.
  "cluster.logins": ({ teams, maxTokenSeconds, ...others }) => ({ ...Logins.parse({}), ...others }),
  "cluster.logins.teams.*": ({ name }) => Team.parse({ name }),
  "platform.sites.*": ({ name, cidr, vpn, nodePool }) => Site.parse({ name, cidr, vpn, nodePool }),
};
