import { Agent as HttpAgent } from "node:http";
import { Agent as HttpsAgent } from "node:https";
import { defaultProvider } from "@aws-sdk/credential-provider-node";
import { readProxy } from "./proxy.ts";

/** Opens an AWS client of the CLI or the console. All clients share their credentials, and follow the proxy variables. */
export function openClient<Client, Options extends object>(
  Client: new (options: Options) => Client,
  options?: NoInfer<Options>,
): Client {
  const { credentials, agents } = currentSession();
  const requestHandler = {
    socketTimeout: IDLE_MILLISECONDS,
    ...Object(options).requestHandler,
    ...agents,
  };
  return new Client({ credentials, ...options, requestHandler } as Options);
}

/** Ends the wait for a service that has stopped answering. The SDK then tries twice more. */
const IDLE_MILLISECONDS = 30_000;

interface Session {
  readonly key: string;
  /** Fetches the credentials once, and again shortly before they expire. */
  readonly credentials: ReturnType<typeof defaultProvider>;
  readonly agents: { readonly httpAgent: HttpAgent; readonly httpsAgent: HttpsAgent } | undefined;
}

let session: Session | undefined;

/** Ends the wait for a proxy that opens no tunnel, and closes idle connections. */
const TUNNEL_MILLISECONDS = 30_000;

/** `--profile` and the local stack change the variables within a process. A change of the Region needs no new credentials. */
function currentSession(): Session {
  const key = Object.entries(process.env)
    .filter(([name]) => /^AWS_(?!REGION)|_PROXY$/i.test(name))
    .join();
  if (session?.key === key) return session;
  const proxyEnv = readProxy();
  const options = { proxyEnv, keepAlive: true, maxSockets: 50, timeout: TUNNEL_MILLISECONDS };
  // Agents, not their options: for an upload to S3 the SDK would replace an agent of its own by a direct one.
  const agents = proxyEnv && {
    httpAgent: new HttpAgent(options),
    httpsAgent: new HttpsAgent(options),
  };
  // The provider has clients of its own, for SSO and STS.
  const credentials = defaultProvider({ clientConfig: { requestHandler: { ...agents } } });
  session = { key, credentials, agents };
  return session;
}
