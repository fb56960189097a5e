import * as z from "zod";
import { AUTHORIZE_PATH } from "../../core/clients/consul/api.ts";
import { listCatalogNodes } from "../../core/clients/consul/catalog.ts";
import type { ApiHttp } from "../../core/clients/http/api.ts";
import { readServer, type Variables } from "../../core/clients/http/variables.ts";
import { withoutDomain } from "../../core/cluster/identity.ts";
import type { Instance } from "../../core/cluster/ports/aws.ts";
import { findObstacle } from "../../core/contracts/config/addresses.ts";
import { Address } from "../../core/contracts/config/fields.ts";
import type { ConfigInput } from "../../core/contracts/config/index.ts";
import { explain } from "../../views/errors.ts";
import { ask } from "../../views/sources/answer.ts";
import { askServer } from "../../views/sources/servers.ts";
import type { Clients } from "./nodes.ts";
import { type Account, type Connection, withServerGroup } from "./server-group.ts";
import { describeServer } from "./servers.ts";

type Section = Connection<ConfigInput["consul"]>;

/**
 * The section `consul`, if the functions can use the shell's Consul as it is. With a section that they can't use, no join
 * and no clean-up would finish, so in doubt it is left out.
 */
export async function describeConsul(
  deployment: string,
  instances: readonly Instance[],
  clients: Clients | undefined,
  variables: Variables,
  account: Account,
): Promise<Section> {
  const shell = await ask(async () => readServer("consul", variables));
  if (shell.kind === "failed") return leftOut(explain(shell.error));
  if (shell.kind !== "said" || !shell.value) {
    return clients?.withConsul.size
      ? leftOut("CONSUL_HTTP_ADDR is not set")
      : { value: undefined, notes: [], hosts: [] };
  }
  const { address } = shell.value;
  if (!Address.safeParse(address).success) return leftOut(UNUSABLE_ADDRESS);
  // Not by raft's peers: by default, the API of Consul's servers listens only on loopback.
  const inShell = describeServer(deployment, "consul", address, variables);
  const section = await withServerGroup("consul", inShell, [], account);
  if (findObstacle("consul", { vpc: account.vpc, consul: section.value }, section.hosts))
    return leftOut(UNUSABLE_ADDRESS);
  const anonymous = { ...variables, CONSUL_HTTP_TOKEN: undefined };
  const fault = await askServer("consul", anonymous, (http) => findFault(http, instances, clients));
  if (fault.kind === "failed") return leftOut(explain(fault.error));
  return fault.kind === "said" && fault.value ? leftOut(fault.value) : section;
}

const UNUSABLE_ADDRESS = "its functions can't use the address in CONSUL_HTTP_ADDR";

function leftOut(why: string): Section {
  const note = `Drover will not use Consul: ${why}. To have Consul's agents watched and deregistered, add the section consul: "drover docs join consul".`;
  return { value: undefined, notes: [note], hosts: [] };
}

/** What the clean-up after a node needs. */
const RIGHTS = ["node", "operator"].map((Resource) => ({ Resource, Access: "write" }));

/** Why Drover can't work with this Consul, which is asked without a token. */
async function findFault(
  http: ApiHttp,
  instances: readonly Instance[],
  clients: Clients | undefined,
): Promise<string | undefined> {
  const rights = await http.read(
    { method: "POST", path: AUTHORIZE_PATH, body: RIGHTS, repeatable: true },
    z.array(z.object({ Allow: z.boolean() })),
  );
  if (rights?.value.some(({ Allow }) => !Allow)) return "it needs a token of its own";
  const agents = new Set((await listCatalogNodes(http)).map(({ name }) => name));
  const absent = instances
    .filter(({ id }) => clients?.nodes.has(id) ?? true)
    .map(({ id, privateDnsName }) =>
      clients?.nodeNames === "host-name" ? withoutDomain(privateDnsName ?? id) : id,
    )
    .find((name) => !agents.has(name));
  return absent && `Consul has no node ${absent}, which nodeNames leads Drover to expect`;
}
