import { globSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, it } from "vitest";
import { REPOSITORY } from "../helpers/samples.ts";

const sources = globSync("{cli,console,core,lambdas,views}/**/*.ts", { cwd: REPOSITORY });
const imports = sources.flatMap((from) =>
  [...readFileSync(join(REPOSITORY, from), "utf8").matchAll(/from "(\.[^"]+)"/g)].map(([, to]) => ({
    user: /^lambdas\/(?!runtime\/)[^/]+/.exec(from)?.[0] ?? "shared code",
    to: join(dirname(from), to),
  })),
);

// The import rules hold the other half: nobody else imports a client from a function's folder.
it("keeps a client that only one function uses beside that function", () => {
  const clients = sources.filter((file) => file.startsWith("core/clients/"));
  const misplaced = clients.filter((client) => {
    const users = new Set(imports.filter(({ to }) => to === client).map(({ user }) => user));
    return users.size < 2 && !users.has("shared code");
  });

  expect(clients).not.toEqual([]);
  expect(misplaced).toEqual([]);
});
