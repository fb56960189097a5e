import { randomBytes } from "node:crypto";
import * as z from "zod";
import type { Vault } from "../../cluster/ports/cluster.ts";
import type { NodeId } from "../../contracts/ids.ts";
import { PortError } from "../../engine/ports/index.ts";
import { chunksOf } from "../aws/sdk.ts";
import { once } from "../cache.ts";
import type { ApiCall, ApiHttp } from "../http/api.ts";
import type { VaultSession } from "./session.ts";

interface VaultOptions {
  readonly session: VaultSession;
  /** The AppRole role that new nodes log in with. */
  readonly role: string;
  /** Of the AppRole auth method. @default "approle" */
  readonly mount?: string;
  /** Drover's own name, for the metadata of secret ids. */
  readonly deployment: string;
}

export const RoleIdReading = z.object({ data: z.object({ role_id: z.string().min(1) }) });
export const WrappingReading = z.object({
  wrap_info: z.object({
    token: z.string().min(1),
    accessor: z.string().min(1),
    creation_path: z.string().min(1),
  }),
});

/** The metadata of a secret id that names the node. Tokens issued for the secret id have it, too. */
const INSTANCE_METADATA = "instance_id";
const SECRET_BYTES = 32;

/**
 * Vault or OpenBao over its HTTP API. Reading, destroying and revoking are repeated on 429, 5xx and silence
 * for about 6 s in all. Creating a secret id is not, since each call creates another one.
 * @returns the port, and `close` for the session's connections.
 */
export function createVault(options: VaultOptions): Vault & { close(): void } {
  const { session, role, mount = "approle", deployment } = options;
  const { http } = session;
  const rolePath = `auth/${mount}/role/${role}`;
  const creationPath = `${rolePath}/custom-secret-id`;
  const readRoleId = once(async () => {
    const path = `/v1/${rolePath}/role-id`;
    const found = await http.read({ method: "GET", path }, RoleIdReading);
    return (found ?? noRole(`GET ${path}`)).value.data.role_id;
  });

  function noRole(call: string): never {
    const text = `${call}: there is no AppRole role ${role} under ${mount}`;
    const fix = "create it, or correct introduction.vault";
    throw new PortError("vault", "invalid", `${text}: ${fix}`);
  }

  return {
    async wrapSecretId(id, ttlSeconds) {
      const roleId = await readRoleId();
      // Chosen here and only kept in memory. Vault's own choice would be in the wrapped answer for the node,
      // and could not be destroyed without a search through all secret ids.
      const secret = randomBytes(SECRET_BYTES).toString("hex");
      const call = (path: string, fields: Readonly<Record<string, unknown>>) =>
        ({
          method: "POST",
          path: `/v1/${path}`,
          body: { secret_id: secret, ...fields },
          secrets: [secret],
        }) as const;
      const creation = call(creationPath, {
        // Vault takes the metadata as JSON in a string.
        metadata: JSON.stringify({ [INSTANCE_METADATA]: id, drover: deployment }),
        num_uses: 1,
        ttl: `${ttlSeconds}s`,
      });
      const headers = { "X-Vault-Wrap-TTL": `${ttlSeconds}s` };
      const found = await http.read({ ...creation, headers }, WrappingReading);
      const wrapping = (found ?? noRole(`POST ${creation.path}`)).value.wrap_info;
      if (wrapping.creation_path !== creationPath) {
        const text = `POST ${creation.path}: the wrapping has another creation path, ${wrapping.creation_path}`;
        throw new PortError("vault", "invalid", text);
      }
      return {
        roleId,
        mount,
        wrappingToken: wrapping.token,
        creationPath,
        // Vault answers 204 even if the secret id was used or has expired.
        async destroy() {
          await http.send({ ...call(`${rolePath}/secret-id/destroy`, {}), repeatable: true });
        },
      };
    },
    destroySecretIds: createSecretIdRemoval(http, `/v1/${rolePath}`),
    revokeToken: (id, accessor) => revokeNodeToken(http, id, accessor),
    close: () => session.close(),
  };
}

const Listed = z.object({ data: z.object({ keys: z.array(z.string()) }) });

/**
 * The keys of a list; none when there is no such path.
 * @param path with a slash at the end, which marks a list for the policy: without it another rule may apply.
 */
export async function listKeys(http: ApiHttp, path: `${string}/`): Promise<readonly string[]> {
  const found = await http.read({ method: "GET", path, query: { list: "true" } }, Listed);
  return found?.value.data.keys ?? [];
}

const TOGETHER = 4;

/** Filters by questions to a server, a few at a time. */
export async function those(
  all: readonly string[],
  fits: (each: string) => Promise<boolean>,
): Promise<string[]> {
  const found: string[] = [];
  for (const group of chunksOf(all, TOGETHER)) {
    const answers = await Promise.all(group.map(fits));
    found.push(...group.filter((_, index) => answers[index]));
  }
  return found;
}

/** Looks up or destroys a secret id. @param rolePath `/v1/auth/<mount>/role/<role>` */
export function secretIdCall(
  rolePath: string,
  what: "lookup" | "destroy",
  accessor: string,
): ApiCall {
  const path = `${rolePath}/secret-id-accessor/${what}`;
  return { method: "POST", path, body: { secret_id_accessor: accessor }, repeatable: true };
}

/** Looks up or revokes a token. */
export function tokenCall(what: "lookup" | "revoke", accessor: string): ApiCall {
  const path = `/v1/auth/token/${what}-accessor`;
  return { method: "POST", path, body: { accessor }, repeatable: true };
}

const SecretIdReading = z.object({
  data: z.object({ metadata: z.record(z.string(), z.string()).nullable() }),
});

/** Destroys the unused secret ids of a node. @param path `/v1/auth/<mount>/role/<role>` */
function createSecretIdRemoval(http: ApiHttp, path: string): Vault["destroySecretIds"] {
  /** The node of each accessor, or null. Metadata never changes, so one lookup is enough. */
  const nodes = new Map<string, string | null>();

  async function nodeOf(accessor: string): Promise<string | null> {
    const known = nodes.get(accessor);
    if (known !== undefined) return known;
    const found = await http.read(secretIdCall(path, "lookup", accessor), SecretIdReading);
    const node = found?.value.data.metadata?.[INSTANCE_METADATA] ?? null;
    nodes.set(accessor, node);
    return node;
  }

  return async (id) => {
    const accessors = await listKeys(http, `${path}/secret-id/`);
    for (const known of nodes.keys()) if (!accessors.includes(known)) nodes.delete(known);
    const own = await those(accessors, async (accessor) => (await nodeOf(accessor)) === id);
    const calls = own.map((accessor) => http.send(secretIdCall(path, "destroy", accessor)));
    const destroyed = await Promise.all(calls);
    return destroyed.filter((answer) => answer !== undefined).length;
  };
}

const TokenReading = z.object({
  data: z.object({ meta: z.record(z.string(), z.string()).nullish() }),
});

/** Revokes the token with this accessor if its metadata, which comes from the secret id, names the node. */
async function revokeNodeToken(
  http: ApiHttp,
  id: NodeId,
  accessor: string,
): Promise<"done" | "another's" | undefined> {
  const found = await http.read(tokenCall("lookup", accessor), TokenReading);
  if (!found) return undefined;
  if (found.value.data.meta?.[INSTANCE_METADATA] !== id) return "another's";
  const answer = await http.send(tokenCall("revoke", accessor));
  return answer && "done";
}
