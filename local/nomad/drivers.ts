import type { ModelDriver } from "./state.ts";

/** A client looks for its Docker daemon this often. */
export const FINGERPRINT_SECONDS = 30;
export const HEALTHY: ModelDriver = { detected: true, healthy: true, description: "Healthy" };
export const UNDETECTED: ModelDriver = { detected: false, healthy: false, description: "" };

/** The driver as a client finds it (`drivers/docker/fingerprint.go`). @param before since its agent started. */
export function findDocker(runs: boolean, before = UNDETECTED): ModelDriver {
  if (runs) return HEALTHY;
  return { ...before, healthy: false, description: "Failed to connect to docker daemon" };
}
