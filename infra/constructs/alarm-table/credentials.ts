import { METRICS } from "../../../core/contracts/names.ts";
import { type AlarmTable, CHECKS, IN_A_LOOK, LOOK, OUTAGE } from "./entry.ts";

const ROTATIONS = "drover rotations";

/** Certificates and rotations. */
export const CREDENTIAL_ALARMS = {
  "certificate-expiring": {
    of: ["issue-certificates"],
    metric: METRICS.certificateExpiring,
    withinMinutes: 5,
    means:
      "A machine uses a certificate with less than a third of its lifetime left, or can't renew it. The function's log names it.",
    commands: ["journalctl --unit drover-certificate"],
  },
  "certificate-request-failed": {
    of: ["issue-certificates"],
    metric: METRICS.certificateRequestFailed,
    ...OUTAGE,
    means:
      "A machine's request for a certificate keeps failing, or somebody else has written it. The function's log names it.",
    commands: [CHECKS],
  },
  "ca-expiring": {
    of: ["issue-certificates"],
    metric: METRICS.caExpiring,
    withinMinutes: 5,
    means: "The certificate of the cluster's CA has less than a third of its lifetime left.",
    commands: ["openssl x509 -noout -enddate -in /etc/nomad.d/tls/ca.pem"],
  },
  "certificates-unchecked": {
    of: ["issue-certificates"],
    metric: METRICS.certificateCheckSeconds,
    silentMinutes: 10,
    means: "No check of the certificates has finished for 10 minutes: new machines may get none.",
    commands: [CHECKS],
  },
  "rotation-taken-back": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationTakenBack,
    means: "A new credential could not be used: Drover has revoked it and kept the former one.",
    commands: [ROTATIONS],
  },
  "credential-expiring": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationExpiring,
    ...IN_A_LOOK,
    means: "A credential has expired or is about to, and no rotation has replaced it.",
    commands: [ROTATIONS],
  },
  "replaced-credential-still-used": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationStillUsed,
    ...IN_A_LOOK,
    means: "A credential that was replaced is still in use, so Drover does not revoke it.",
    commands: [ROTATIONS],
  },
  "rotation-held-up": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationHeldUp,
    ...OUTAGE,
    means: "A rotation waits for a server that Drover can't use.",
    commands: [ROTATIONS],
  },
  "rotation-unwatched": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationUnwatched,
    // An outage of the servers has its own alarms, and a restore ends it sooner.
    atLeast: 6,
    // A late data point must not turn the alarm off and on again.
    withinMinutes: 7 * LOOK,
    means: "Drover can't see the state of some rotations.",
    commands: [ROTATIONS],
  },
  "rotation-stranded": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationStranded,
    ...IN_A_LOOK,
    means: "A rotation was changed or removed during an attempt, so two credentials stay valid.",
    commands: [ROTATIONS],
  },
  "rotation-undone": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationUndone,
    ...IN_A_LOOK,
    means: "Drover could not give a machine its current credential, or not look for unused ones.",
    commands: [ROTATIONS],
  },
  "rotation-look-not-running": {
    of: ["rotate-tokens"],
    metric: METRICS.rotationLookSeconds,
    silentMinutes: 3 * LOOK,
    means: `Drover has not checked the rotations for ${3 * LOOK} minutes.`,
    commands: [ROTATIONS],
  },
} as const satisfies AlarmTable;
