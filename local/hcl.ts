import { readFileSync } from "node:fs";
import { join } from "node:path";

/** The text of a policy that docs/ tells operators to make. */
export function documentedPolicy(name: string): string {
  return readFileSync(join(import.meta.dirname, `../infra/policies/${name}.hcl`), "utf8");
}

/** A rule of an ACL policy of Nomad or Consul, such as `node_prefix "web-" { policy = "read" }`. */
interface PolicyRule {
  /** Such as `node_prefix`. */
  readonly what: string;
  /** What it is about; undefined for rules about everything of a kind. */
  readonly name: string | undefined;
  readonly level: "read" | "write" | "deny" | undefined;
  readonly capabilities: readonly string[] | undefined;
}

/** Reads an ACL policy in HCL, as far as Drover's own need it: no rule stands in another one. */
export function rulesIn(policy: string): PolicyRule[] {
  const text = policy.replace(/^\s*#.*$/gm, "");
  const blocks = [...text.matchAll(/(\w+)(?:\s+"([^"]*)")?\s*\{([^{}]*)\}/g)];
  const fields = [...text.replace(/\{[^{}]*\}/g, "").matchAll(/(\w+)\s*=\s*"(\w+)"/g)];
  return [
    ...blocks.map(([, what = "", name, body = ""]) => {
      const capabilities = /capabilities\s*=\s*\[([^\]]*)\]/.exec(body)?.[1];
      return {
        what,
        name,
        level: /policy\s*=\s*"(\w+)"/.exec(body)?.[1] as PolicyRule["level"],
        capabilities: capabilities?.match(/[\w-]+/g) ?? undefined,
      };
    }),
    ...fields.map(([, what = "", level]) => {
      return {
        what,
        name: undefined,
        level: level as PolicyRule["level"],
        capabilities: undefined,
      };
    }),
  ];
}
