import { expect, it } from "vitest";
import { toPortError } from "../../../core/clients/aws/sdk.ts";

// The wording is that of "Troubleshoot access denied error messages" in IAM's user guide.
it.each([
  ["", true],
  ["because no identity-based policy allows the sqs:SendMessage action", true],
  ["with an explicit deny in a service control policy", false],
  ["with an explicit deny in a resource control policy", false],
  ["with an explicit deny in a resource-based policy", false],
  ["because no VPC endpoint policy allows the sqs:SendMessage action", false],
  ["because no permissions boundary allows the sqs:SendMessage action", false],
  ["because no session policy allows the sqs:SendMessage action", false],
])("a denial %j points to the function's role: %s", (cause, isRoleNamed) => {
  const text = `User is not authorized to perform: sqs:SendMessage ${cause}`;
  const denial = Object.assign(new Error(text), { name: "AccessDenied" });
  const { kind, message } = toPortError("sqs", "sqs:SendMessage", denial);
  expect([kind, message]).toEqual(["denied", expect.stringContaining(text)]);
  expect(message.includes("in the function's role")).toBe(isRoleNamed);
});
