import type { Config } from "../../core/contracts/config/index.ts";
import {
  isPublished,
  type RotationKind,
  secretNameOf,
} from "../../core/contracts/config/rotation.ts";
import { clusterSecrets } from "../../core/contracts/stored/first-start.ts";
import { type Change, refused } from "./change.ts";

type ClusterSecret = keyof ReturnType<typeof clusterSecrets>;

/** The kind of rotation that writes what Drover reads from each of the cluster's secrets, if there is one. */
const KINDS: Readonly<Record<ClusterSecret, RotationKind | undefined>> = {
  consulGossipKey: "consul-gossip-key",
  nomadGossipKey: "nomad-gossip-key",
  consulManagementToken: "consul-token",
  consulSnapshotToken: "consul-token",
  nomadManagementToken: "nomad-token",
  nomadPlatformToken: "nomad-token",
  nomadSnapshotToken: "nomad-token",
  serverTokenSeed: undefined,
  restoreTokens: undefined,
  vaultKeys: undefined,
};

/** Refuses rotations of the cluster's own secrets that would leave the credential valid, even if they are deployed already. */
export function findIneffectiveRotations({ name, cluster, rotate }: Config): Change[] {
  if (!cluster || !rotate) return [];
  const kinds = new Map<string, RotationKind | undefined>(
    Object.entries(clusterSecrets(name)).map(([key, secret]) => [
      secret,
      KINDS[key as ClusterSecret],
    ]),
  );
  return rotate.of.filter(isPublished).flatMap((rotation) => {
    const secret = secretNameOf(rotation.secret);
    const kind = kinds.get(secret);
    if (!kinds.has(secret) || kind === rotation.kind) return [];
    const fix = kind
      ? `Use the kind ${kind}.`
      : "Remove the rotation, and see drover docs compromise.";
    const effect = refused(
      `A ${rotation.kind} rotation does not replace the credential in this secret, so a leaked one would stay valid. ${fix}`,
    );
    return { path: `rotate.of.${rotation.name}.secret`, edit: secret, ...effect };
  });
}
