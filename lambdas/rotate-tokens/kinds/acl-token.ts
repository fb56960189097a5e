import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import { Time } from "../../../core/clients/http/api.ts";
import type { HttpResponse } from "../../../core/clients/http/transport.ts";
import type { Rotation } from "../../../core/contracts/config/rotation.ts";
import type { AttemptId } from "../../../core/contracts/stored/rotation-item.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import { type AclSession, testCredential } from "../clients/sessions.ts";
import {
  type CredentialStatus,
  credentialStatus,
  describeShortLifetime,
  type Kind,
  type Value,
} from "../ports.ts";
import { type Grants, type StoredGrants, savedGrants } from "./saved-grants.ts";

/** The differences between Consul's and Nomad's ACL tokens. */
interface AclTokenOptions<Token extends AclToken> {
  readonly system: "consul" | "nomad";
  readonly session: AclSession;
  /** The deployment's name. Other deployments may rotate tokens on the same servers. */
  readonly deployment: string;
  readonly rotation: Extract<Rotation, { kind: "consul-token" | "nomad-token" }>;
  /** Looks the secret's token up with the token itself; undefined when it is no longer valid. */
  readonly readOwn: (value: Value) => Promise<Token | undefined>;
  readonly grantsOf: (token: Token) => Grants;
  /** Checks the response to the test call, and returns its problem. @default accepts any response */
  readonly defectOf?: (answer: HttpResponse) => string | undefined;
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

/** The rotation logic that Consul's and Nomad's ACL tokens share. A new token gets the saved grants. */
export function aclTokens<Token extends AclToken>(options: AclTokenOptions<Token>) {
  const { system, session, deployment, rotation, readOwn, grantsOf, defectOf } = options;
  const { http } = session;
  const { testPath, name, secret } = rotation;
  const saved = savedGrants(system, http, { deployment, rotation: name, secret });
  const title = system === "consul" ? "Consul" : "Nomad";
  /** The name or description of a token, which identifies the attempt that created it. */
  const labelFor = (attempt: AttemptId | "") => `drover ${deployment} ${rotation.name} ${attempt}`;

  /**
   * Checks the grants of the token that the secret holds. Anybody who may write the secret could have stored a more privileged
   * token there. So new grants are accepted only from the secret's first value, and from tokens that this rotation already
   * knows.
   * @returns what has to be saved, if anything.
   * @throws {PortError} `invalid` if the token has grants that no operator has approved.
   */
  async function approveGrants(token: Token): Promise<StoredGrants | undefined> {
    const grants = grantsOf(token);
    const { grants: approved = grants, accessors = [] } = (await saved.read()) ?? {};
    const isKnown = accessors.includes(token.AccessorID);
    if (areSame(grants, approved))
      return isKnown ? undefined : { grants, accessors: latestAccessors(token, accessors) };
    // Forget the previous token: it still has the former grants, and must not bring them back.
    if (isKnown) return { grants, accessors: [token.AccessorID] };
    const why = `secret ${secret} holds token ${token.AccessorID}, whose grants are not those of the rotation`;
    const fix = `To approve them, delete the ACL policy ${saved.policyName}. Otherwise revoke the token`;
    throw new PortError(system, "invalid", `${why}. ${fix}`);
  }

  async function saveApprovedGrants(token: Token): Promise<Grants> {
    const changed = await approveGrants(token);
    if (changed) await saved.save(changed);
    return grantsOf(token);
  }

  /** The grants for the replacement of a token that is no longer valid. @throws {PortError} `invalid` if none are saved. */
  async function readSavedGrants(): Promise<Grants> {
    const grants = (await saved.read())?.grants;
    if (grants) return grants;
    const text = `${title} does not know the token that the secret holds, and its grants were not saved`;
    throw new PortError(system, "invalid", `${text}: store a valid token in the secret`);
  }

  return {
    labelFor,

    /**
     * Creates the next token with the rotation's grants.
     * @param old undefined when the old token is no longer valid.
     */
    async createAfter(
      old: Token | undefined,
      create: (grants: Grants) => Promise<Token>,
    ): Promise<Token> {
      const grants = await (old ? saveApprovedGrants(old) : readSavedGrants());
      const made = await create(grants);
      await saved.save({
        grants: grantsOf(made),
        accessors: latestAccessors(made, old ? [old.AccessorID] : []),
      });
      return made;
    },

    kind: {
      isRenewed: false,

      async checkMint(before: Value) {
        const old = await readOwn(before);
        await (old ? approveGrants(old) : readSavedGrants());
      },

      // Identifies the token by its value and not by the record's accessor: whoever can write the table could store any
      // accessor.
      async saveGrants(value) {
        const found = await readOwn(value);
        if (found) await saveApprovedGrants(found);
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
        return found && aclTokenStatus(found);
      },

      async test(value) {
        const token = tokenOf(value, system);
        return testCredential(async () => {
          const own = await readOwn(value);
          if (!own) return `GET ${TOKEN_PATH}/self: ${title} does not know the token`;
          const short = describeShortLifetime(rotation, aclTokenStatus(own).lifeSeconds);
          if (short)
            return `${short}: ${title} has granted less than ttlSeconds. Raise the server's maximum token TTL, or lower everySeconds`;
          if (!testPath) return undefined;
          const answer = await session.as(token).send({ method: "GET", path: testPath });
          if (!answer) return `GET ${testPath}: not found: correct testPath`;
          const defect = defectOf?.(answer);
          return defect && `GET ${testPath}: ${defect}`;
        });
      },
    } satisfies Partial<Kind>,
  };
}

/** The accessors to remember: this token's and the previous token's, to which a rollback returns. */
function latestAccessors({ AccessorID }: AclToken, earlier: readonly string[]): string[] {
  return [AccessorID, ...earlier.slice(0, 1)];
}

/** Requires equal grants, in any order. Fewer policies do not mean less access, since a policy can deny. */
function areSame(a: Grants, b: Grants): boolean {
  const unordered = (grants: Grants) =>
    Object.fromEntries(
      Object.entries(grants).map(([key, value]) => [
        key,
        Array.isArray(value) ? value.map((each) => JSON.stringify(each)).sort() : value,
      ]),
    );
  return isDeepStrictEqual(unordered(a), unordered(b));
}

/** The fields that Nomad's and Consul's ACL tokens have in common. */
export const ACL_TOKEN_FIELDS = {
  AccessorID: z.string().min(1),
  CreateTime: Time,
  ExpirationTime: Time.nullish(),
} as const;
type AclToken = z.infer<z.ZodObject<typeof ACL_TOKEN_FIELDS>>;

export function aclTokenStatus({
  AccessorID,
  CreateTime,
  ExpirationTime,
}: AclToken): CredentialStatus {
  return credentialStatus(AccessorID, CreateTime, ExpirationTime);
}

/**
 * The token in a secret's value. Without a token, a server would treat the request as anonymous.
 * @throws {PortError} `invalid` when the value has no token.
 */
export function tokenOf({ token }: Value, system: "consul" | "nomad" | "vault"): string {
  const text = token?.trim();
  if (text) return text;
  throw new PortError(system, "invalid", "the secret has no field token: put the token into it");
}
