import { expect, test } from "vitest";
import { archivesOf } from "../../infra/machines/software.ts";
import { differencesFor } from "./differences.ts";

test("with the pinned programs, test hosts get every shipped file as it is, except the checksums", () => {
  const pinned = Object.fromEntries(
    archivesOf({ name: "test" }).map(({ file }) => file.split("_")),
  );
  expect(differencesFor(pinned).flatMap(({ file = [] }) => file)).toEqual(["software.sha256"]);
});
