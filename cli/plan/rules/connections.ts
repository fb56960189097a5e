import { type Rules, warning } from "../change.ts";
import {
  each,
  ifDropped,
  ifHigher,
  ifLower,
  ifRemoved,
  OF_FUNCTIONS,
  together,
  under,
} from "./kinds.ts";

export const OF_CONNECTION = warning(
  "If the functions can't connect with this setting, they drain and heal nothing. Run drover doctor afterwards.",
);
const OF_BOOT = warning("New instances join only if their boot script matches this setting.");
const OF_ROTATION = warning(
  "It applies from the next rotation on, and the credential's consumers have to support the change.",
);

const LOGIN = "method role mount serverId stsRegion jwtSecret secret";
const TOKEN = "tokenSecret tokenFromVault tokenFromVault.mount tokenFromVault.role";

const SERVER: Rules = {
  ...each("address tls", OF_CONNECTION),
  ...under("tls", each("ca caFile caParameter clientCertificateSecret serverName", OF_CONNECTION)),
  requestTimeoutSeconds: ifLower(warning("Slow requests time out sooner.")),
  // Always safe: the schema keeps the sum of all sockets below the server's limit.
  maxSockets: OF_FUNCTIONS,
};

const VAULT: Rules = {
  ...SERVER,
  namespace: OF_CONNECTION,
  ...under("login", each(LOGIN, OF_CONNECTION)),
};

const ROTATION: Rules = {
  everySeconds: OF_ROTATION,
  ...each(
    "verifySeconds graceSeconds",
    ifLower(warning("Consumers have less time to take over the new credential.")),
  ),
  ...each(
    "make.readers make.operators",
    ifDropped(
      (arns) => warning(`These principals lose their access to the secret: ${arns}.`),
      warning("More principals get access to the secret."),
    ),
  ),
  ...each(
    `kind secret make startedBy parameter role mount policies testPath consumerRenews ttlSeconds catalogOnly
     commonName altNames ipSans keyType keyBits testName parent parent.mount
     window window.cron window.hours nomadVariable nomadVariable.path nomadVariable.namespace
     reload reload.groups reload.units reload.action wrapped wrapped.groups wrapped.path wrapped.ttlSeconds
     agents agents.groups agents.kinds agents.port agents.serverName server`,
    OF_ROTATION,
  ),
  ...under("server", VAULT),
};

/** How Drover reaches the servers, and the credentials that it hands out. */
export const CONNECTIONS: Rules = {
  ...each("consul vault", OF_CONNECTION),
  ...under("nomad", { ...SERVER, ...each(`region ${TOKEN}`, OF_CONNECTION) }),
  ...under("consul", { ...SERVER, ...each(`datacenter ${TOKEN}`, OF_CONNECTION) }),
  ...under("vault", VAULT),

  ...each("nodeNames introduction", OF_BOOT),
  ...under("introduction", {
    ...each("path kmsKeyId consul vault vault.role vault.mount", OF_BOOT),
    nomad: together("ttlSeconds", OF_BOOT),
    ...each(
      "expiresAfterSeconds vault.ttlSeconds",
      ifHigher(warning("The credentials of new instances stay valid for longer.")),
    ),
    writesPerSecond: ifHigher(
      warning("Parameter Store throttles the writes unless its higher throughput is on."),
    ),
  }),

  ...under("externalNodes", {
    networks: warning("Only nodes with an address in these networks are registered."),
    "services.*": ifRemoved(warning("Consul no longer lists the service for announced nodes.")),
    ...under(
      "services.*",
      each("port tags providers", warning("Callers find the service only with the new value.")),
    ),
    checkIntervalSeconds: ifHigher(warning("A failed node stays in Consul's answers for longer.")),
    checkTimeoutSeconds: ifLower(warning("A slow node counts as failed sooner.")),
  }),

  rotate: ({ before, after }) => {
    const names = (before.rotate ?? after.rotate)?.of.map(({ name }) => name).join(", ");
    if (after.rotate)
      return names
        ? warning(`Drover starts to replace these credentials: ${names}.`)
        : OF_FUNCTIONS;
    return warning(
      `Drover no longer rotates credentials, or warns before they expire${names && `: ${names}`}.`,
    );
  },
  ...under("rotate", {
    ...each("nomad consul vault", OF_CONNECTION),
    ...under("nomad", each(TOKEN, OF_CONNECTION)),
    ...under("consul", each(TOKEN, OF_CONNECTION)),
    ...under("vault.login", each(LOGIN, OF_CONNECTION)),
    "of.*": ifRemoved(
      warning("The credential is no longer rotated, and may expire."),
      warning(
        "Drover starts to replace the credential, and its consumers have to pick up each new value.",
      ),
    ),
    ...under("of.*", ROTATION),
  }),
};
