import { expect, it } from "vitest";
import { VirtualClock } from "../../local/clock.ts";
import { NomadModel } from "../../local/nomad/model.ts";
import { simulateTestRequests } from "../../local/stack/test-requests.ts";

const SERVICE = "drover-drill-test";

/** A drill's service on two nodes. `replica` is not on the caller's node. */
async function serviceUnderRequests() {
  const clock = new VirtualClock();
  const nomad = new NomadModel(clock, { downAfter: { least: 20, most: 20 } });
  simulateTestRequests(nomad);
  nomad.addNode();
  nomad.addNode();
  nomad.registerJob({ id: SERVICE, count: 2, groupShutdownDelaySeconds: 10 });
  nomad.registerJob({ id: `${SERVICE}-caller`, count: 1 });
  await clock.advance(60);
  const [caller] = nomad.serving(`${SERVICE}-caller`);
  const replica = nomad.serving(SERVICE).find(({ nodeId }) => nodeId !== caller.nodeId);
  async function answersInTenSeconds() {
    const { length } = caller.stdout;
    await clock.advance(10);
    return new Set(caller.stdout.slice(length));
  }
  return { clock, nomad, replica, answersInTenSeconds };
}

it("no request fails while a live client stops a replica", async () => {
  const { nomad, replica, answersInTenSeconds } = await serviceUnderRequests();
  nomad.hangStop(replica);
  nomad.stopAllocation(replica);
  expect(await answersInTenSeconds()).toEqual(new Set(["passed"]));
  expect(await answersInTenSeconds()).toEqual(new Set(["passed"]));
});

it("a dead client's replica gets requests until its node is down, even if the servers stop it at once", async () => {
  const { clock, nomad, replica, answersInTenSeconds } = await serviceUnderRequests();
  nomad.powerOff(replica.nodeId);
  nomad.stopAgent(replica.nodeId);
  nomad.stopAllocation(replica);
  expect(await answersInTenSeconds()).toContain(`no answer from ${replica.nodeName}`);
  await clock.advance(15);
  expect(await answersInTenSeconds()).toEqual(new Set(["passed"]));
});
