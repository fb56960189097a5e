import type { Config } from "../../core/contracts/config/index.ts";
import { isPublished, type PublishedRotation } from "../../core/contracts/config/rotation.ts";
import { ok, type Result } from "./finding.ts";

/** Notes the rotations that revoke the old credential without any proof that a consumer has the new one. */
export function checkRotations({ rotate }: Pick<Config, "rotate">): Result[] {
  return (rotate?.of ?? [])
    .filter(isPublished)
    .filter((rotation) => !canProveUse(rotation))
    .map(({ name, graceSeconds }) =>
      ok(
        `${name} gets no proof that its new credential is used: a consumer that misses it is locked out after graceSeconds (${graceSeconds} s)`,
        "have every consumer read the secret more often than that, or add reload: drover docs rotate consumers",
      ),
    );
}

function canProveUse(rotation: PublishedRotation): boolean {
  if (rotation.reload) return true;
  switch (rotation.kind) {
    case "vault-token":
      return rotation.consumerRenews;
    case "vault-secret-id":
      return rotation.wrapped !== undefined;
    case "consul-token":
      return rotation.agents !== undefined;
    case "consul-gossip-key":
    case "nomad-gossip-key":
      return true;
    default:
      return false;
  }
}
