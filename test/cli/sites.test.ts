import { expect, it } from "vitest";
import { stepsOf } from "../../cli/deploy/order.ts";
import { judgeSite } from "../../cli/doctor/deployment.ts";
import { siteLines } from "../../cli/summary.ts";
import { addSeconds } from "../../core/contracts/util/time.ts";
import { deploymentProblems } from "../../views/problems/deployment.ts";
import { testConfig } from "../helpers/samples.ts";
import { siteNamed } from "../helpers/sites.ts";

const NOW = new Date();
const sweepWith = (site: object) => ({
  at: NOW,
  unread: [],
  sites: [{ name: "berlin", machines: 2, inService: 0, unreachable: 0, offline: 0, ...site }],
});

it.each([
  [{ inService: 2 }, "ok", "2 of 2 machines in service"],
  [{ machines: 0 }, "ok", "no machines"],
  [
    { inService: 1, unreachable: 1 },
    "wrong",
    "1 of 2 machines in service, 1 not reachable from the VPC",
  ],
  [{ inService: 2, offline: 1 }, "wrong", "1 not reachable by Systems Manager"],
])("status and the doctor have a line for a site with %j", (site, state, words) => {
  const text = expect.stringContaining(words);
  expect(judgeSite("berlin", sweepWith(site), NOW)).toMatchObject([{ state, text }]);
  expect(siteLines(sweepWith(site), NOW)).toEqual([text]);
});

it.each([
  [{ unreachable: 2, offline: 1 }, "THE LINK IS CUT"],
  [{ unreachable: 2, offline: 2 }, "the link is cut, or they are off"],
])("a site with %j is among the problems, which the doctor lists", (site, words) => {
  const [sweep, why] = [sweepWith(site), expect.stringContaining(words)];
  const sources = { deadLetters: {}, control: { fresh: { sweep } } };
  const cluster = { config: { groups: [], mode: "act" }, groupNames: [], sources };
  expect([...deploymentProblems(cluster, NOW)]).toMatchObject([{ code: "site", why }]);
  expect([siteLines(sweep, NOW), judgeSite("berlin", sweep, NOW)]).toEqual([[why], []]);
});

it("an old sweep says nothing about a site", () => {
  const [sweep, later] = [sweepWith({ inService: 2 }), addSeconds(NOW, 3_600)];
  expect(judgeSite("berlin", sweep, later)).toMatchObject([{ state: "could not check" }]);
  expect(siteLines(sweep, later)).toEqual([]);
});

it.each([true, false])("a deployment ends with the update of the sites if --roll is %s", (roll) => {
  const config = testConfig({ groups: [{ name: "clients" }, siteNamed("berlin")] });
  const steps = stepsOf({ config, roll }, {}, { deployed: [], first: [], wanted: [] });
  expect(steps.at(-1)?.title === "Update the machines outside AWS").toBe(roll);
});
