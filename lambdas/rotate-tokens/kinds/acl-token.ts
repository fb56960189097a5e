import * as z from "zod";
import { Time } from "../../../core/clients/http/api.ts";
import type { HttpAnswer } from "../../../core/clients/http/transport.ts";
import type { Rotation } from "../../../core/contracts/config/rotation.ts";
import type { AttemptId } from "../../../core/contracts/stored/rotation-item.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import { type AclSession, tryOut } from "../clients/sessions.ts";
import { endsTooEarly, type Kind, type Standing, standingOf, type Value } from "../ports.ts";
import { type Grants, savedGrants } from "./saved-grants.ts";

/** What Consul's and Nomad's ACL tokens differ in. */
interface AclTokenOptions<Token extends AclToken> {
  readonly system: "consul" | "nomad";
  readonly session: AclSession;
  /** Drover's own name: others may rotate tokens on the same servers. */
  readonly deployment: string;
  readonly rotation: Extract<Rotation, { kind: "consul-token" | "nomad-token" }>;
  /** What the token in a secret says of itself; undefined when it is dead. */
  readonly readOwn: (value: Value) => Promise<Token | undefined>;
  readonly grantsOf: (token: Token) => Grants;
  /** What is wrong with the answer to a call with the token. @default nothing */
  readonly defectOf?: (answer: HttpAnswer) => string | undefined;
}

export const TOKEN_PATH = "/v1/acl/token";
const LIST = { method: "GET", path: "/v1/acl/tokens" } as const;
const Listed = z.array(
  z.object({
    AccessorID: z.string(),
    Name: z.string().nullish(),
    Description: z.string().nullish(),
  }),
);

/** What rotating ACL tokens is the same for Consul and Nomad. What a new token may do is copied from the old one. */
export function aclTokens<Token extends AclToken>(options: AclTokenOptions<Token>) {
  const { system, session, deployment, rotation, readOwn, grantsOf, defectOf } = options;
  const { http } = session;
  const { testPath, name, secret } = rotation;
  const saved = savedGrants(system, http, { deployment, rotation: name, secret });
  const title = system === "consul" ? "Consul" : "Nomad";
  /** Says in the name or description of a token for which attempt it was made. */
  const labelFor = (attempt: AttemptId | "") => `drover ${deployment} ${rotation.name} ${attempt}`;

  return {
    labelFor,

    /** The grants of the next token. @param old undefined when the old token is no longer valid. */
    async grantsAfter(old: Token | undefined): Promise<Grants> {
      const grants = old ? grantsOf(old) : await saved.read();
      if (grants) return grants;
      const text = `${title} does not know the token that the secret holds, and its grants were not saved`;
      throw new PortError(system, "invalid", `${text}: put one into it that lives`);
    },

    kind: {
      isRenewed: false,

      // Takes the value, since whoever can write the table could name any accessor there.
      async saveGrants(value) {
        const found = await readOwn(value);
        if (found) await saved.save(grantsOf(found));
      },

      async madeFor(attempt) {
        const all = (await http.read(LIST, Listed))?.value ?? [];
        const start = labelFor(attempt ?? "");
        return all
          .filter(({ Name, Description }) => (Name ?? Description)?.startsWith(start))
          .map(({ AccessorID }) => AccessorID);
      },

      async identify(value) {
        const found = await readOwn(value);
        return found && aclTokenStanding(found);
      },

      async test(value) {
        const token = tokenOf(value, system);
        return tryOut(async () => {
          const own = await readOwn(value);
          if (!own) return `GET ${TOKEN_PATH}/self: ${title} does not know it`;
          const short = endsTooEarly(rotation, aclTokenStanding(own).lifeSeconds);
          if (short) return `${short}: ${title} has granted less than ttlSeconds`;
          if (!testPath) return undefined;
          const answer = await session.as(token).send({ method: "GET", path: testPath });
          if (!answer) return `GET ${testPath}: there is nothing: correct testPath`;
          const defect = defectOf?.(answer);
          return defect && `GET ${testPath}: ${defect}`;
        });
      },

      async revoke(accessor) {
        const path = `${TOKEN_PATH}/${accessor}`;
        await http.send({ method: "DELETE", path, repeatable: true });
      },
    } satisfies Partial<Kind>,
  };
}

/** What Nomad and Consul say in the same words of an ACL token. */
export const ACL_TOKEN_FIELDS = {
  AccessorID: z.string().min(1),
  CreateTime: Time,
  ExpirationTime: Time.nullish(),
} as const;
type AclToken = z.infer<z.ZodObject<typeof ACL_TOKEN_FIELDS>>;

/** What is known of an ACL token that lives. */
export function aclTokenStanding({ AccessorID, CreateTime, ExpirationTime }: AclToken): Standing {
  return standingOf(AccessorID, CreateTime, ExpirationTime);
}

/**
 * The token in a secret's value. Without one a server would answer as to anybody.
 * @throws {PortError} `invalid` when there is none.
 */
export function tokenOf({ token }: Value, system: "consul" | "nomad" | "vault"): string {
  const text = token?.trim();
  if (text) return text;
  throw new PortError(system, "invalid", "the secret has no field token: put the token into it");
}
