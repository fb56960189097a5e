import { quoted } from "../core/contracts/util/text.ts";

/** A mistake that the user can correct. It is printed as one line, without a stack trace. */
export class UserError extends Error {
  override readonly name = "UserError";
}

/** Whether the error comes from a failed call to AWS or a server. */
export function isPortError(error: unknown): error is Error & { readonly kind: string } {
  return error instanceof Error && error.name === "PortError";
}

/** Advice for errors of Node.js and the AWS SDK. The first pattern that matches an error's code, name or message applies. */
const FIXES: readonly (readonly [pattern: RegExp, fix: string | (() => string)])[] = [
  [
    /requires multi-factor authentication/,
    () =>
      `Drover can't ask for an MFA code. Run this, and repeat the command without --profile:\n  eval "$(aws configure export-credentials --profile ${quoted(process.env.AWS_PROFILE || "default")} --format env)" && unset AWS_PROFILE\n`,
  ],
  [/ERR_PROXY_TUNNEL/, "the proxy opens no connection to AWS: check HTTPS_PROXY and NO_PROXY"],
  [
    /CredentialsProviderError/,
    () =>
      process.env.AWS_PROFILE
        ? `there are no valid credentials for AWS_PROFILE=${process.env.AWS_PROFILE}: check the name, or log in again`
        : "no AWS credentials: set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
  ],
  [
    /RequestExpired|RequestInTheFuture|RequestTimeTooSkewed|Signature (expired|not yet current)/,
    "AWS and this machine disagree about the time: set the clock",
  ],
  [/Expired/, "the AWS credentials have expired: log in again"],
  [
    /InvalidSignature|SignatureDoesNotMatch/,
    "AWS_SECRET_ACCESS_KEY does not belong to AWS_ACCESS_KEY_ID: copy both again",
  ],
  [
    /UnrecognizedClient|InvalidClientTokenId|InvalidAccessKeyId|AuthFailure|MissingAuthenticationToken|IncompleteSignature/,
    "AWS does not know these credentials: check AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SESSION_TOKEN",
  ],
  [
    /AccessDenied.*PutEvents/,
    "only the roles in replay.principals of Drover's configuration may put events on its bus, and those in runbooks.principals start runbooks",
  ],
  [/AccessDenied|UnauthorizedOperation|NotAuthorized/, "the AWS credentials do not allow this"],
  [
    /Throttl|TooManyRequests|ThroughputExceeded|RequestLimit/,
    "AWS throttles the requests: try again later",
  ],
  [
    /ResourceNotFound/,
    "there is no such DynamoDB table or event bus: check its name, the account and the Region",
  ],
  [
    /ValidationException/,
    "that is not Drover's table or bus: check the name against the stack's outputs",
  ],
  [/Region is missing/, "no Region: set AWS_REGION, such as eu-central-1"],
  [/Region not accepted/, "AWS_REGION must be a Region such as eu-central-1"],
  [
    /ENOTFOUND|EAI_AGAIN/,
    "there is no such host: check AWS_REGION, AWS_ENDPOINT_URL and the network",
  ],
  [/ECONNREFUSED/, "nothing listens there: check AWS_ENDPOINT_URL and HTTPS_PROXY"],
  [
    /ETIMEDOUT|EHOSTUNREACH|ENETUNREACH|ECONNRESET|TimeoutError|hang up/,
    "no answer: check the network, VPN and proxy",
  ],
  [
    /CERT|certificate/,
    "the certificate is not trusted: name the CA of the server or proxy in NODE_EXTRA_CA_CERTS",
  ],
  [
    /^Unknown |Invalid URL|EPROTO|Deserialization/,
    "the response is not from AWS: AWS_ENDPOINT_URL must be a URL such as http://127.0.0.1:4567, or not set",
  ],
  [/EADDRINUSE/, "the port is taken: choose another one with --port"],
  [/EACCES/, "access to the file is denied: check its permissions"],
  [/ENOENT|EISDIR/, "there is no such file: check the path"],
];

/** Errors whose message is enough. */
const SELF_EXPLANATORY = [
  "UserError",
  "StoryError",
  "ConfigError",
  "TransportError",
  "OperatorError",
  "PortError",
];

/** An error as a sentence that says what to do. Only unexpected errors are shown with their stack trace. */
export function explain(error: Error): string {
  // Without credentials no call was made, so AWS has denied nothing.
  if (
    isPortError(error) &&
    error.cause instanceof Error &&
    error.cause.name === "CredentialsProviderError"
  )
    return explain(error.cause);
  if (SELF_EXPLANATORY.includes(error.name)) return error.message;
  const code = "code" in error ? String(error.code) : error.name;
  // Node quotes the URL of a proxy, which can hold a password.
  const text = error.message.trim().replace(/\/\/[^\s/]*@/g, "//");
  const message = /^(UnknownError)?$/.test(error.message) ? code : text;
  const [, fix] = FIXES.find(([pattern]) => pattern.test(`${code} ${error.name} ${message}`)) ?? [];
  if (fix) return `${typeof fix === "string" ? fix : fix()} (${message})`;
  return "$metadata" in error ? `AWS answered ${code}: ${message}` : (error.stack ?? message);
}
