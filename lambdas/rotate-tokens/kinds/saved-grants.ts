import * as z from "zod";
import type { ApiHttp } from "../../../core/clients/http/api.ts";
import { tryParseJson } from "../../../core/clients/stored-token.ts";

/**
 * A server forgets a token's grants together with the token. So Drover saves them as a comment in an ACL policy that grants
 * nothing. That is safe, because whoever can write a policy can already create any token. DynamoDB or the secret would not be
 * safe: their writers could make Drover create a management token.
 */

/** The policies, roles and identities of a token, as its server takes them for a new token. */
export type Grants = Readonly<Record<string, unknown>>;

/** The grants that a rotation's tokens get. */
export interface StoredGrants {
  readonly grants: Grants;
  /** The rotation's latest tokens, the newest first. Only an operator can change their grants. */
  readonly accessors: readonly string[];
}

/** Methods throw a `PortError`. */
export interface SavedGrants {
  readonly policyName: string;
  /** @returns undefined when no grants are saved for this rotation and secret. */
  read(): Promise<StoredGrants | undefined>;
  save(stored: StoredGrants): Promise<void>;
}

interface Owner {
  readonly deployment: string;
  readonly rotation: string;
  /** If the rotation gets another secret, the readers of that secret must not inherit the grants. */
  readonly secret: string;
}

const POLICY_PATH = "/v1/acl/policy";
const Listed = z.array(z.object({ ID: z.string(), Name: z.string() }));
const Policy = z.object({ Rules: z.string() });
const Comment = z.object({
  owner: z.string(),
  grants: z.record(z.string(), z.unknown()),
  accessors: z.array(z.string()).default([]),
});
/** Nomad refuses a policy without a rule. */
const NO_ACCESS = { nomad: 'node {\n  policy = "deny"\n}', consul: 'operator = "deny"' } as const;

export function savedGrants(
  system: "consul" | "nomad",
  http: ApiHttp,
  { deployment, rotation, secret }: Owner,
): SavedGrants {
  const Name = `drover-grants-${deployment}--${rotation}`;
  const owner = `${deployment} ${rotation} ${secret}`;

  /**
   * Nomad addresses a policy by its name. Consul returns the same error for an unknown policy name as for a bad token, so the
   * id is looked up in the list.
   */
  async function findKey(): Promise<string | undefined> {
    if (system === "nomad") return Name;
    const listed = await http.read({ method: "GET", path: "/v1/acl/policies" }, Listed);
    return listed?.value.find((each) => each.Name === Name)?.ID;
  }

  async function readRules(key: string | undefined): Promise<string | undefined> {
    return (
      key &&
      (await http.read({ method: "GET", path: `${POLICY_PATH}/${key}` }, Policy))?.value.Rules
    );
  }

  return {
    policyName: Name,

    async read() {
      const [, text = ""] = /^# (.*)/.exec((await readRules(await findKey())) ?? "") ?? [];
      const { data } = Comment.safeParse(tryParseJson(text));
      return data?.owner === owner ? data : undefined;
    },

    async save({ grants, accessors }) {
      const Rules = `# ${JSON.stringify({ owner, grants, accessors })}\n${NO_ACCESS[system]}\n`;
      const key = await findKey();
      if ((await readRules(key)) === Rules) return;
      const Description = `Made by Drover: the grants of the tokens of rotation ${rotation}`;
      const path = key ? `${POLICY_PATH}/${key}` : POLICY_PATH;
      await http.send({ method: "PUT", path, body: { Name, Description, Rules } });
    },
  };
}
