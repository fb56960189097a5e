import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import type { Part, Settings } from "../ports.ts";

type Mounted = "mounts" | "auth" | "audit";
const Mounts = z.object({
  data: z.record(
    z.string(),
    z.object({ accessor: z.string().optional(), description: z.string().optional() }),
  ),
});

export async function mounts(http: ApiHttp, kind: Mounted) {
  const found = await http.read({ method: "GET", path: `/v1/sys/${kind}` }, Mounts);
  return found?.value.data ?? {};
}

export function mount(http: ApiHttp, kind: Mounted, path: string, body: object): Part {
  const call = { method: "POST", path: `/v1/sys/${kind}/${path}`, body } as const;
  return {
    name: `${kind}/${path} in Vault`,
    journalMessage: `enabled ${kind}/${path} in Vault`,
    read: async () => (await mounts(http, kind))[`${path}/`],
    write: () => http.send(call),
  };
}

/** The fields whose values name the deployment's own servers, CA, Region or IAM roles. */
const DEPLOYMENT_FIELDS = [
  "jwks_url",
  "jwks_ca_pem",
  "sts_endpoint",
  "sts_region",
  "bound_iam_principal_arn",
];

const Stored = z.object({ data: z.looseObject({}) });

/**
 * A part that is read and written at the same path. Vault returns durations in seconds.
 * @param update `patch`: sends only the wanted fields. Vault keeps the omitted fields, and rejects some that it returns on a
 *   read.
 */
export function stored(http: ApiHttp, name: string, wanted: Settings, update?: "patch"): Part {
  const path = `/v1/${name}`;
  const pointers = Object.entries(wanted).filter(([field]) => DEPLOYMENT_FIELDS.includes(field));
  return {
    name: `${name} in Vault`,
    journalMessage: `wrote ${name} in Vault`,
    wanted,
    repoint: (found) => ({ ...found, ...Object.fromEntries(pointers) }),
    read: async () => (await http.read({ method: "GET", path }, Stored))?.value.data,
    write(settings) {
      const fields = Object.entries(settings).filter(([field]) => !update || field in wanted);
      return http.send({ method: "POST", path, body: Object.fromEntries(fields) });
    },
  };
}
