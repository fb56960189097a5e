import { expect, it } from "vitest";
import { Logins } from "../../core/contracts/config/logins.ts";
import { groupGrants, pipelineGrants } from "../../core/contracts/logins.ts";
import { describeIssues } from "../../core/contracts/util/issues.ts";

const oidc = { issuer: "https://id.example.com/", clientId: "id", clientSecretName: "secret" };
const rule = { provider: "github", repository: "acme/shop", branch: "main" };
const team = (fields) => ({ teams: [{ name: "shop", ...fields }] });
const pipeline = (fields) => team({ pipelines: [{ ...rule, ...fields }] });

it.for([
  [pipeline({ repository: undefined }), "repository: must name one repository"],
  [pipeline({ repository: "acme/*" }), "repository: must name one repository"],
  [pipeline({ repository: "acme" }), "repository: must name one repository"],
  [pipeline({ branch: undefined }), "branch"],
  [pipeline({ branch: "release/*" }), "one branch"],
  [pipeline({ branch: "refs/heads/main" }), "one branch"],
  [team({ name: "platform" }), "Drover's own jobs"],
  [team({ hostVolumes: ["*"] }), "one volume"],
  [team({ hostVolumes: ["docker-socket"] }), "root on every node"],
  [team({ hostVolumes: ["docker_socket"] }), "root on every node"],
  [team({ hostVolumes: ["_"] }), "root on every node"],
  [{ teams: [{ name: "shop" }, { name: "shop" }] }, "same name"],
  [team({ groups: ["shop"] }), "oidc: is missing"],
  [{ oidc, administrators: ["Ops"], readers: ["ops"] }, "Ops and ops"],
  [{ oidc }, "lets nobody in"],
  [{ oidc, readers: ["a`b"] }, "one group"],
  [{ oidc: { ...oidc, issuer: "https://id.example.com:99999" }, readers: ["a"] }, "must be a URL"],
  [{ oidc: { ...oidc, issuer: "http://id.example.com" }, readers: ["a"] }, "https"],
  [{ oidc: { ...oidc, clientSecret: "value" }, readers: ["a"] }, "clientSecret"],
])("%j is refused", ([section, message]) => {
  expect(describeIssues(Logins.safeParse(section).error, "\n")).toContain(message);
});

it("grants keep their names: another one would log people out, and change a pipeline's role", () => {
  const logins = Logins.parse({ oidc, ...team({ groups: ["a", "a"], pipelines: [rule, rule] }) });
  const names = [...groupGrants(logins), ...pipelineGrants(logins)].map(({ name }) => name);
  expect(names).toEqual(["drover-login-shop-7d1e4b3349c6", "drover-login-shop-80c21d1dac81"]);
});
