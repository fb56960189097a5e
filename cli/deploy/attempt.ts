/** A problem that a preflight check has found in the account. */
export interface Obstacle {
  readonly text: string;
  /** Whether the deployment would fail. Otherwise the problem is only a warning. */
  readonly isFatal: boolean;
}

const TIMEOUT_MILLISECONDS = 5_000;

/** Makes an optional AWS call. @returns undefined if the call is denied, fails or times out. */
export function attempt<Output>(
  call: (options: { abortSignal: AbortSignal }) => Promise<Output>,
): Promise<Output | undefined> {
  return call({ abortSignal: AbortSignal.timeout(TIMEOUT_MILLISECONDS) }).catch(() => undefined);
}
