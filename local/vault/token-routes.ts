import * as z from "zod";
import { Refusal } from "../face.ts";
import { authorise, type Call, grantJson, oneError, type Reply, textOf } from "./call.ts";
import {
  allows,
  LONGEST_SECONDS,
  type ModelToken,
  NEW_TOKEN_ROLE,
  seconds,
  type TokenRole,
  type Wrapping,
  withDefault,
} from "./tokens.ts";

export function lookUpSelf({ token }: Call): Reply {
  return { data: token && { ...tokenJson(token), id: token.id } };
}

/** The caller's capabilities on each path, of those that Drover uses. */
export function ownCapabilities({ model, token, body }: Call): Reply {
  const policies = model.policies(token?.policies ?? []);
  const entries = z
    .array(z.string())
    .parse(body.paths)
    .map((path) => {
      const allowed = (["read", "update"] as const).filter((each) =>
        allows(policies, path, each, 0),
      );
      return [path, allowed.length > 0 ? allowed : ["deny"]];
    });
  return { data: Object.fromEntries(entries) };
}

/** That of the caller, when the body has none. */
export function lookUpToken(call: Call): Reply {
  const { model, token: caller } = call;
  const asked = textOf(call, "token");
  const token = asked === "" ? caller : model.tokens.find(asked);
  if (!token) throw new Refusal(403, "bad token");
  return { data: { ...tokenJson(token), id: token.id } };
}

/** A periodic one gets another period, whatever it asks for, as long as its role is there; the others may ask. */
export function renewSelf({ model, token, body }: Call): Reply {
  if (!token?.isRenewable) throw new Refusal(400, "lease is not renewable");
  const role = token.role === undefined ? undefined : model.tokenRoles.get(token.role);
  if (token.role !== undefined && !role) {
    const gone = `original token role "${token.role}" could not be found, not renewing`;
    throw oneError(500, `failed to renew entry: ${gone}`);
  }
  const period = role?.periodSeconds ?? 0;
  const asked = period || (seconds(body.increment) ?? 0);
  const renewed = model.tokens.renew(token, asked, period > 0);
  return { auth: grantJson(renewed, model.clock.now()) };
}

export function revokeSelf({ model, token }: Call): undefined {
  if (token) model.tokens.revoke(token);
}

export function listAccessors({ model }: Call): Reply {
  return { data: { keys: model.tokens.all().map(({ accessor }) => accessor) } };
}

/** The token itself is not in the answer. */
export function lookUpAccessor(call: Call): Reply {
  const accessor = textOf(call, "accessor");
  if (accessor === "") throw oneError(400, "missing accessor");
  const { tokens, wrappings } = call.model;
  const token = tokens.byAccessor(accessor);
  if (token) return { data: tokenJson(token) };
  const wrapping = wrappings.byAccessor(accessor);
  if (!wrapping) throw oneError(400, "invalid accessor");
  return { data: { ...tokenJson(wrapping), explicit_max_ttl: wrapping.ttlSeconds } };
}

/** It is no error when there is none. */
export function revokeAccessor(call: Call): undefined {
  const token = call.model.tokens.byAccessor(textOf(call, "accessor"));
  if (token) call.model.tokens.revoke(token);
}

/** A token that a role made has no `period`: that of the role counts at each renewal. */
function tokenJson(token: ModelToken) {
  const { ttlSeconds, createdAt, expiresAt, renewedAt, role } = token;
  return {
    accessor: token.accessor,
    creation_time: Math.floor(createdAt.getTime() / 1_000),
    creation_ttl: ttlSeconds,
    expire_time: expiresAt?.toISOString() ?? null,
    // That of a role counts, and is not shown.
    explicit_max_ttl: 0,
    id: "",
    issue_time: createdAt.toISOString(),
    ...(renewedAt && {
      last_renewal: renewedAt.toISOString(),
      last_renewal_time: Math.floor(renewedAt.getTime() / 1_000),
    }),
    meta: token.meta,
    // -1: its last use is this one.
    num_uses: token.numUses > 0 && token.usesLeft === 0 ? -1 : token.usesLeft,
    orphan: token.parent === undefined,
    path: token.path,
    policies: token.policies,
    renewable: token.isRenewable,
    ...(role !== undefined && { role }),
    type: "service",
  };
}

/** Makes a child of the caller's token or, where the path names a role, a token by that role. */
export function createToken(call: Call): Reply {
  const { model, token: parent, body } = call;
  const [name] = call.params;
  const role = name === undefined ? NEW_TOKEN_ROLE : model.tokenRoles.get(name);
  if (!parent) throw new Refusal(403, "permission denied");
  if (!role) throw new Refusal(400, `unknown role ${name}`);
  const { isRenewable, numUses, boundCidrs, explicitMaxSeconds, periodSeconds } = role;
  const policies = policiesBy(role, z.array(z.string()).default([]).parse(body.policies), parent);
  const asked = seconds(body.ttl) ?? (policies.includes("root") ? 0 : LONGEST_SECONDS);
  const token = model.tokens.create({
    policies,
    meta: z.record(z.string(), z.string()).nullable().default(null).parse(body.meta),
    // A periodic one lives for its period, whatever is asked for.
    ttlSeconds: Math.min(periodSeconds || asked, explicitMaxSeconds || Infinity),
    ...(!role.isOrphan && { parent: parent.id }),
    ...(name !== undefined && { role: name }),
    isRenewable,
    numUses,
    boundCidrs,
    explicitMaxSeconds,
    path: ["auth/token/create", ...call.params].join("/"),
  });
  return { auth: grantJson(token, model.clock.now()) };
}

export function readTokenRole({ model, params: [name = ""] }: Call): Reply {
  const role = model.tokenRoles.get(name);
  if (!role) throw new Refusal(404);
  return {
    data: {
      allowed_policies: role.allowedPolicies,
      orphan: role.isOrphan,
      renewable: role.isRenewable,
      token_num_uses: role.numUses,
      token_bound_cidrs: role.boundCidrs,
      token_explicit_max_ttl: role.explicitMaxSeconds,
      token_period: role.periodSeconds,
    },
  };
}

function ofParent(asked: readonly string[], parent: ModelToken): string[] {
  const wanted = asked.length > 0 ? withDefault(asked) : [...parent.policies];
  const isRoot = parent.policies.includes("root");
  if (isRoot || wanted.every((each) => parent.policies.includes(each))) return wanted;
  throw new Refusal(400, "child policies must be subset of parent");
}

function policiesBy(role: TokenRole, asked: readonly string[], parent: ModelToken): string[] {
  if (role.allowedPolicies.length === 0) return ofParent(asked, parent);
  const allowed = withDefault(role.allowedPolicies);
  if (asked.length === 0) return allowed;
  const wanted = asked.includes("root") ? [...asked] : withDefault(asked);
  if (wanted.every((each) => allowed.includes(each))) return wanted;
  const why = `must be subset of the role's allowed policies (${allowed.join(" ")})`;
  throw new Refusal(400, `token policies (${wanted.join(" ")}) ${why}`);
}

/** What the caller has sent, for its wrapping. */
export function wrap({ body, wrapSeconds }: Call): Reply {
  if (wrapSeconds > 0) return { data: body };
  throw new Refusal(400, "endpoint requires response wrapping to be used");
}

/** Anybody who has the wrapping token may look; it is not used up by that. */
export function lookUpWrapping(call: Call): Reply {
  const found = living(call, tokenInBody(call) ?? call.tokenText);
  return {
    data: {
      creation_path: found.path,
      creation_time: found.createdAt.toISOString(),
      creation_ttl: found.ttlSeconds,
    },
  };
}

/**
 * The answer as it was wrapped. A wrapping token in `X-Vault-Token` is enough; to unwrap one in the
 * body, the caller needs a token of its own beside it.
 */
export function unwrap(call: Call): Reply {
  const { model, tokenText } = call;
  const inBody = tokenInBody(call);
  const found = living(call, inBody ?? tokenText);
  if (inBody !== undefined) spendCaller(call, inBody);
  model.wrappings.take(found.id);
  return { plain: found.content };
}

/** Another wrapping token may unwrap as well, and is used up by it. */
function spendCaller({ model, tokenText }: Call, inBody: string): void {
  if (!model.wrappings.find(tokenText)) {
    authorise(model, tokenText, "sys/wrapping/unwrap", { operation: "update", wrapSeconds: 0 });
    return;
  }
  model.wrappings.take(tokenText);
  if (tokenText !== inBody) return;
  const problem = "invalid token entry provided for use count decrementing";
  throw oneError(500, `error decrementing wrapping token's use-count: ${problem}`);
}

function living({ model }: Call, token: string): Wrapping {
  if (token === "") throw notAsked("token is empty");
  const found = model.wrappings.find(token);
  if (found) return found;
  throw new Refusal(400, "wrapping token is not valid or does not exist");
}

/** @returns undefined when the body has none. */
function tokenInBody({ body: { token } }: Call): string | undefined {
  if (token === undefined || token === null) return undefined;
  if (typeof token !== "string") throw notAsked("could not decode token in request body");
  if (token === "") throw notAsked("empty token in request body");
  return token;
}

function notAsked(why: string): Refusal {
  return new Refusal(403, `error validating wrapping token: ${why}`);
}
