// How a job of the oracle offers its service: the provider, and the checks of each of its services.

export const SECOND = 1e9;

// The timeout is long, so that a busy machine fails no check.
const TIMING = { Interval: 5 * SECOND, Timeout: 60 * SECOND };
const http = (Name: string) => ({ Name, Type: "http", Path: `/${Name}`, ...TIMING });
const TCP = { Name: "port", Type: "tcp", ...TIMING };
const READINESS = { ...http("health"), OnUpdate: "ignore" };

const kindsOf = (provider: string) => ({
  [`${provider}-unchecked`]: { provider, services: [[]] },
  [provider]: { provider, services: [[http("health")]] },
  [`${provider}-task`]: { provider, services: [[http("health")]], isInTask: true },
  [`${provider}-two`]: { provider, services: [[http("health")], [http("second")]] },
  [`${provider}-ready`]: { provider, services: [[READINESS]] },
  [`${provider}-ready-tcp`]: { provider, services: [[READINESS, TCP]] },
});

export const KINDS = { none: { services: [] }, ...kindsOf("nomad"), ...kindsOf("consul") };

export const hasChecks = (kind: string): boolean => KINDS[kind].services[0]?.length > 0;
