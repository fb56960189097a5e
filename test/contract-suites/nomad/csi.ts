import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { ZONE } from "../../../core/disruption/volumes.ts";
import { ZONE_SEGMENT } from "../../../local/nomad/volumes.ts";
import { type Cluster, operator } from "./clusters.ts";

type Server = Pick<Cluster, "address" | "managementToken">;

/** A plugin with its volumes. */
export interface Storage {
  readonly pluginId: string;
  /** The directory with the volumes. */
  readonly root: string;
  /** The name of the node pool and of the namespace. */
  readonly pool: string;
}

const ONE_WRITER = { AccessMode: "single-node-writer", AttachmentMode: "file-system" };

/** Runs the tests' CSI plugin on each node of the pool. */
export async function runPlugin(server: Server, { pluginId, root, pool }: Storage): Promise<void> {
  const task = {
    Name: "plugin",
    Driver: "raw_exec",
    Config: { command: process.execPath, args: [join(import.meta.dirname, "csi-plugin.mjs")] },
    Env: { ROOT: root, ZONE: `\${${ZONE}}`, NODE: `\${node.unique.name}` },
    CSIPluginConfig: { ID: pluginId, Type: "node", MountDir: "/csi", HealthTimeout: 300e9 },
    Resources: { CPU: 20, MemoryMB: 128 },
  };
  const TaskGroups = [{ Name: "g", Tasks: [task] }];
  const Job = {
    ID: pluginId,
    Type: "system",
    Namespace: pool,
    NodePool: pool,
    Datacenters: ["*"],
    TaskGroups,
  };
  await operator(server, "POST", "/v1/jobs", { Job });
}

/** @returns the directory of the new volume. */
export async function registerVolume(
  server: Server,
  { pluginId, root, pool }: Storage,
  id: string,
  zone: string,
): Promise<string> {
  const directory = join(root, zone, id);
  await mkdir(directory, { recursive: true });
  const volume = {
    ID: id,
    ExternalID: id,
    PluginID: pluginId,
    RequestedCapabilities: [ONE_WRITER],
    RequestedTopologies: { Required: [{ Segments: { [ZONE_SEGMENT]: zone } }] },
  };
  await operator(server, "PUT", `/v1/volume/csi/${id}?namespace=${pool}`, { Volumes: [volume] });
  return directory;
}

/** Nomad claims a volume only for a task group with a driver that can mount it, which raw_exec can't. `exec` needs root. */
export const MOUNTING_TASK = {
  Name: "can-mount",
  Driver: "exec",
  Config: { command: "/bin/true" },
  Lifecycle: { Hook: "prestart", Sidecar: false },
  Resources: { CPU: 20, MemoryMB: 256 },
  LogConfig: { MaxFiles: 1, MaxFileSizeMB: 1, Disabled: true },
};

/** The part of a task group that claims a volume. */
export function claimOf(id: string): object {
  return { Volumes: { data: { Name: "data", Type: "csi", Source: id, ...ONE_WRITER } } };
}
