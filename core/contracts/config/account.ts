import * as z from "zod";
import { PolicyArn } from "./fields.ts";

const DEFAULT_QUALIFIER = "hnb659fds";

/** The settings that the administrators of an account may require. */
export const ACCOUNT_FIELDS = {
  permissionsBoundary: PolicyArn.optional().describe(
    "The ARN of the [permissions boundary](../tasks/company-account.md#a-permissions-boundary) of every role that Drover creates.",
  ),
  bootstrapQualifier: z
    .string()
    .regex(/^[a-z0-9-]{1,10}$/, "must be lower case letters, digits and hyphens, at most 10")
    .optional()
    .describe(
      `The [qualifier](../tasks/company-account.md#the-bootstrap-qualifier) of the CDK's bootstrap stack. Without it, \`${DEFAULT_QUALIFIER}\`. It can't be changed after the first deployment.`,
    ),
};

/** The qualifier in the names of the CDK's bucket and roles. */
export function qualifierOf(config: { readonly bootstrapQualifier?: string | undefined }): string {
  return config.bootstrapQualifier ?? DEFAULT_QUALIFIER;
}
