import { expect, it } from "vitest";
import { createTagged } from "../../../core/clients/aws/tags.ts";
import { PortError } from "../../../core/engine/ports/index.ts";

it.each([
  ["denied", "with tags"],
  ["invalid", "without tags"],
] as const)(
  "if the tags are %s and the retry is denied, the error is the denial %s",
  async (kind, message) => {
    const create = async (tags) => {
      throw tags.length > 0
        ? new PortError("ec2", kind, "with tags")
        : new PortError("ec2", "denied", "without tags");
    };
    await expect(createTagged({ team: "shop" }, create)).rejects.toMatchObject({
      kind: "denied",
      message: expect.stringContaining(message),
    });
  },
);
