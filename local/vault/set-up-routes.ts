import * as z from "zod";
import { Refusal } from "../face.ts";
import { type Call, noRoute, type Reply, textOf } from "./call.ts";

export function readInit({ model }: Call): Reply {
  return { plain: { initialized: model.isInitialised } };
}

/** The only answer that ever has the keys. */
export function initialise({ model }: Call): Reply {
  if (model.isInitialised) throw new Refusal(400, "Vault is already initialized");
  const keys = Array.from({ length: 5 }, (_, n) => Buffer.from(`key ${n}`).toString("base64"));
  return { plain: { root_token: model.initialise(), keys: [], recovery_keys_base64: keys } };
}

/** What can be mounted: secrets engines, auth methods and audit devices. */
const Kind = z.enum(["mounts", "auth", "audit"]);

export function listMounts({ model, params: [kind] }: Call): Reply {
  const all = [...model.mounts[Kind.parse(kind)]];
  return { data: Object.fromEntries(all.map((path) => [`${path}/`, { accessor: `of_${path}` }])) };
}

export function mount({ model, params: [kind, path = ""] }: Call): undefined {
  const mounts = model.mounts[Kind.parse(kind)];
  if (mounts.has(path)) throw new Refusal(400, `path is already in use at ${path}/`);
  mounts.add(path);
}

export function readPolicy({ model, params: [name = ""] }: Call): Reply {
  const [policy] = model.policies([name]);
  if (!policy) throw new Refusal(404);
  return { data: { name, policy: policy.text } };
}

export function putPolicy(call: Call): undefined {
  call.model.putPolicy(call.params[0] ?? "", textOf(call, "policy"));
}

/** Settings that are read as they were written, durations in seconds, and do nothing here. */
export function readKept(call: Call): Reply {
  requireMount(call);
  const kept = call.model.kept.get(call.path);
  if (!kept) throw new Refusal(404);
  return { data: kept };
}

export function keep(call: Call): undefined {
  requireMount(call);
  const fields = Object.entries(call.body).map(([field, value]) => [
    field,
    /^token_(ttl|period)$/.test(field) && /^\d+m$/.test(`${value}`)
      ? Number.parseInt(`${value}`, 10) * 60
      : value,
  ]);
  call.model.kept.set(call.path, Object.fromEntries(fields));
}

function requireMount({ model, path }: Call): void {
  const mount = /^auth\/([^/]+)\//.exec(path)?.[1];
  if (mount !== undefined && !model.mounts.auth.has(mount)) throw noRoute(path);
}
