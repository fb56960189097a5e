/** What `drover local` and the commands that run against it agree on. */
export const LOCAL_STACK = {
  deployment: "local",
  /** The environment variable with the address of the model of Nomad. It is not set with `--real nomad`. */
  nomadModelVariable: "DROVER_NOMAD_MODEL",
  /** The ids of the sample jobs that are broken on purpose. */
  brokenSamples: { crashing: "checkout", unplaced: "reports" },
} as const;
