import { groupName } from "../../core/contracts/config/cluster.ts";
import type { Config } from "../../core/contracts/config/index.ts";
import type { InstanceId } from "../../core/contracts/ids.ts";

/**
 * Whether the writer of a parameter is the machine itself. Anybody can name a session after an instance, so the role is
 * checked too: only EC2 and Systems Manager can assume the machines' roles, and they name each session after its machine.
 * @param writer an ARN, as Parameter Store records it.
 * @param group the instance's Auto Scaling group; none for a node outside AWS.
 */
export function isMachineItself(
  writer: string,
  id: InstanceId,
  group: string | null | undefined,
  config: Pick<Config, "name" | "account" | "groups">,
): boolean {
  const [, account, role = "", session] = SESSION.exec(writer) ?? [];
  if (account !== config.account || session !== id) return false;
  if (!group) return config.groups.some(({ name, site }) => site && name === role);
  const pool = group.slice(groupName(config.name, "").length);
  const [stack, construct] = pool === "servers" ? ["servers", "Servers"] : ["pools", pool];
  const logicalId = `${construct.replaceAll("-", "")}InstallerRole`;
  const [, stackPart = "", logicalIdPart = ""] = GENERATED_NAME.exec(role) ?? [];
  return (
    sharesPrefix(stackPart, `${config.name}-${stack}`) && sharesPrefix(logicalIdPart, logicalId)
  );
}

const SESSION = /^arn:[^:]+:sts::(\d+):assumed-role\/([^/]+)\/([^/]+)$/;

/** CloudFormation names a role after its stack and its logical id, and adds random characters. */
const GENERATED_NAME = /^(.+)-(\w+)-\w+$/;

/** Compares only a prefix, because CloudFormation truncates both parts to about 25 characters to stay within 64. */
function sharesPrefix(part: string, whole: string): boolean {
  return part.startsWith(whole.slice(0, 20));
}
