import { randomUUID } from "node:crypto";
import { isDeepStrictEqual } from "node:util";
import * as z from "zod";
import { CONSUL, CONSUL_WITH_FOREIGN_TOKEN } from "../../../core/clients/consul/api.ts";
import {
  accessorOf,
  createNodeTokens,
  createToken,
  readToken,
} from "../../../core/clients/consul/index.ts";
import { type ApiClientOptions, type ApiHttp, openApi } from "../../../core/clients/http/api.ts";
import type { ClusterKeys } from "../../../core/cluster/ports/aws.ts";
import { NodeId } from "../../../core/contracts/ids.ts";
import { MACHINES_POLICY } from "../../../core/contracts/stored/introduction.ts";
import { SNAPSHOT_POLICY } from "../../../core/contracts/stored/snapshots.ts";
import { PortError } from "../../../core/engine/ports/index.ts";
import type { ConsulServers, Part, Settings } from "../ports.ts";
import { findNamed, openAcls } from "./acls.ts";

interface ConsulServersOptions {
  /** Connection options for the servers, with the management token. */
  readonly consul: ApiClientOptions;
  /** Connection options for each server's own agent. */
  readonly agents: () => Promise<readonly ApiClientOptions[]>;
  /** The token that Drover's functions use. */
  readonly droverToken: () => Promise<string | undefined>;
  readonly snapshotToken: () => Promise<string | undefined>;
  readonly serverToken: ClusterKeys["serverToken"];
  /** The text of a policy in infra/policies. */
  readonly policy: (name: string) => string;
  /** Where Nomad publishes its signing keys, and the CA of its certificate. */
  readonly signingKeys: { readonly url: string; readonly ca?: string | undefined };
}

const POLICIES = { what: "policy", list: "/v1/acl/policies", path: "/v1/acl/policy" };
const ROLES = { what: "role", list: "/v1/acl/roles", path: "/v1/acl/role" };
const AUTH_METHODS = {
  what: "auth method",
  list: "/v1/acl/auth-methods",
  path: "/v1/acl/auth-method",
};

/** Consul's servers, as first-start sets them up. */
export function createConsulServers(options: ConsulServersOptions): ConsulServers {
  const { consul, agents, droverToken, policy } = options;
  const { http, as, ...acls } = openAcls("consul", CONSUL, CONSUL_WITH_FOREIGN_TOKEN, consul);
  return {
    ...acls,
    async join(token, address) {
      const path = `/v1/agent/join/${address}`;
      if (await as(token).send({ method: "PUT", path })) return;
      throw new PortError("consul", "denied", `PUT ${path}: the server does not know the token`);
    },
    async parts() {
      const policyWithToken = (Name: string, file: string, token: string | undefined) => [
        namedPart(http, POLICIES, { Name, Rules: policy(file) }),
        {
          name: `Consul token ${Name}`,
          read: async () => (await acls.knows(token)) && {},
          write: () =>
            addToken(http, token, { Description: `Made by Drover: ${Name}`, Policies: [{ Name }] }),
        },
      ];
      return [
        ...policyWithToken("drover", "consul-drover", await droverToken()),
        ...policyWithToken(SNAPSHOT_POLICY, "consul-snapshots", await options.snapshotToken()),
        namedPart(http, POLICIES, {
          Name: MACHINES_POLICY,
          Rules: policy("consul-machines"),
        }),
      ];
    },
    serverTokens: async () =>
      Promise.all((await agents()).map((agent) => tokenOfAgent(http, agent, options.serverToken))),
    partsForJobs: () => partsForJobs(http, options),
  };
}

/** A role's policies are compared by their names. */
const Stored = z.looseObject({ Policies: z.array(z.object({ Name: z.string() })).nullish() });

/** Policies and roles are addressed by their id, auth methods by their name. An update replaces all fields. */
function namedPart(
  http: ApiHttp,
  { what, list, path }: typeof POLICIES,
  { Name, Description, ...wanted }: Settings & { readonly Name: string },
): Part {
  return {
    name: `Consul ${what} ${Name}`,
    wanted,
    async read() {
      const listed = await findNamed(http, list, Name);
      if (!listed) return undefined;
      return (await http.read({ method: "GET", path: `${path}/${listed.ID ?? Name}` }, Stored))
        ?.value;
    },
    write: (settings, exists) =>
      http.send({
        method: "PUT",
        path: exists ? `${path}/${settings.ID ?? Name}` : path,
        body: { Name, Description, ...settings },
      }),
  };
}

async function addToken(http: ApiHttp, SecretID = "", body: object): Promise<void> {
  const refusal = await createToken(http, { AccessorID: randomUUID(), SecretID, ...body });
  if (refusal) throw refusal;
}

const Self = z.object({ Config: z.object({ NodeName: NodeId, Datacenter: z.string() }) });

/**
 * Creates a first server's token in Consul. The server's agents were given the token's secret at their first boot,
 * before Consul's ACLs were bootstrapped, so the token could not be created then.
 */
async function tokenOfAgent(
  http: ApiHttp,
  options: ApiClientOptions,
  serverToken: ClusterKeys["serverToken"],
): Promise<Part> {
  const agent = openApi(CONSUL, options).http;
  const self = await agent.read({ method: "GET", path: "/v1/agent/self" }, Self);
  if (!self) throw new Error(`${options.address} is not a Consul agent`);
  const { NodeName, Datacenter } = self.value.Config;
  const accessor = accessorOf(NodeName);
  return {
    name: "Consul token of a server",
    journalMessage: `gave server ${NodeName} its Consul token`,
    read: () => readToken(http, accessor, z.object({})),
    async write() {
      const tokens = createNodeTokens(http, {
        datacenter: Datacenter,
        nodePolicy: MACHINES_POLICY,
      });
      await tokens.issueNodeToken(NodeName, NodeName, await serverToken(NodeName));
    },
  };
}

const METHOD = "nomad-workloads";
const CLAIMS = [
  "consul_namespace",
  "nomad_job_id",
  "nomad_namespace",
  "nomad_service",
  "nomad_task",
];

/**
 * The auth method, policies, roles and binding rules for workload identities. Like those of `nomad setup consul`, but
 * with one role for the tasks of all namespaces, including later ones.
 */
function partsForJobs(http: ApiHttp, options: ConsulServersOptions): readonly Part[] {
  const { policy, signingKeys } = options;
  const Description = "Made by Drover for Nomad's jobs";
  const keys = { JWKSURL: signingKeys.url, ...(signingKeys.ca && { JWKSCACert: signingKeys.ca }) };
  return [
    {
      ...namedPart(http, AUTH_METHODS, {
        Name: METHOD,
        Description,
        Type: "jwt",
        TokenLocality: "local",
        Config: {
          ...keys,
          JWTSupportedAlgs: ["RS256"],
          BoundAudiences: ["consul.io"],
          ClaimMappings: Object.fromEntries(CLAIMS.map((claim) => [claim, claim])),
        },
      }),
      repoint: (found) => ({ ...found, Config: { ...Object(found.Config), ...keys } }),
    },
    namedPart(http, POLICIES, {
      Name: "platform",
      Description,
      Rules: policy("consul-platform"),
    }),
    namedPart(http, ROLES, {
      Name: "nomad-platform-tasks",
      Description,
      Policies: [{ Name: "platform" }],
    }),
    namedPart(http, POLICIES, {
      Name: "nomad-tasks",
      Description,
      Rules: policy("consul-tasks"),
    }),
    namedPart(http, ROLES, {
      Name: "nomad-tasks",
      Description,
      Policies: [{ Name: "nomad-tasks" }],
    }),
    bindingRule(http, {
      BindType: "service",
      BindName: `\${value.nomad_service}`,
      Selector: '"nomad_service" in value',
    }),
    bindingRule(http, {
      BindType: "role",
      BindName: "nomad-tasks",
      Selector: '"nomad_service" not in value',
    }),
    // Operators create such a role to grant more to the tasks of one namespace. Consul skips the rule while the role is
    // missing.
    bindingRule(http, {
      BindType: "role",
      BindName: `nomad-\${value.nomad_namespace}-tasks`,
      Selector: '"nomad_service" not in value',
    }),
  ];
}

const Rule = z.object({ BindType: z.string(), BindName: z.string(), Selector: z.string() });

/** Binding rules have no names, so they are identified by their content. */
function bindingRule(http: ApiHttp, rule: z.infer<typeof Rule>): Part {
  const query = { authmethod: METHOD };
  return {
    name: `Consul binding rule ${rule.BindName} for ${rule.Selector}`,
    journalMessage: `created Consul binding rule ${rule.BindName}`,
    async read() {
      const call = { method: "GET", path: "/v1/acl/binding-rules", query } as const;
      const found = await http.read(call, z.array(Rule));
      return found?.value.find((each) => isDeepStrictEqual(each, rule));
    },
    write: () =>
      http.send({
        method: "PUT",
        path: "/v1/acl/binding-rule",
        body: { ...rule, AuthMethod: METHOD },
      }),
  };
}
