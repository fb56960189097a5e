import * as z from "zod";

/**
 * Drover's id of a node: its EC2 instance id (`i-…`), its SSM hybrid node id (`mi-…`), or the name under which a node of
 * another provider was announced. The id is part of keys, paths and Consul node names.
 */
export const NodeId = z
  .string()
  .regex(
    /^[A-Za-z0-9]([A-Za-z0-9.-]{0,61}[A-Za-z0-9])?$/,
    "must be an instance id, or a name of letters, digits, dots and hyphens, at most 63 characters",
  )
  .brand<"NodeId">();
export type NodeId = z.infer<typeof NodeId>;

/** An EC2 instance id, or an SSM hybrid node id. Every `InstanceId` is also a `NodeId`. */
export const InstanceId = z
  .string()
  .regex(/^m?i-[0-9a-f]{8,17}$/, "must be an EC2 instance id such as i-0123456789abcdef0")
  .brand<"NodeId">()
  .brand<"InstanceId">();
export type InstanceId = z.infer<typeof InstanceId>;

/** Whether the id belongs to a machine outside AWS that has registered with Systems Manager. */
export function isHybrid(id: string): boolean {
  return id.startsWith("mi-");
}

/**
 * The UUID that a Nomad client generates for itself, never an EC2 instance id. Nomad uses 16 random bytes, without the RFC
 * 9562 version bits that `z.uuid()` requires.
 */
export const NomadNodeId = z.guid().brand<"NomadNodeId">();
export type NomadNodeId = z.infer<typeof NomadNodeId>;

/** Identifies the single valid tick of a record. */
export const TickId = z.string().min(1).brand<"TickId">();
export type TickId = z.infer<typeof TickId>;

/** The name of an Auto Scaling group. */
export const GroupName = z.string().min(1).max(255).brand<"GroupName">();
export type GroupName = z.infer<typeof GroupName>;

/** The id of a run: chosen by the requester, or else the event's id. */
export const RunId = z
  .string()
  .regex(
    /^[A-Za-z0-9][A-Za-z0-9._:-]{0,99}$/,
    "must be letters, digits, dots, hyphens, colons and underscores, at most 100 characters",
  )
  .brand<"RunId">();
export type RunId = z.infer<typeof RunId>;
