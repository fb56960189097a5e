// The list of services reads the allocations page by page.
import { expect, it } from "vitest";
import { openApi } from "../../../core/clients/http/api.ts";
import { ResponseTooLargeError } from "../../../core/clients/http/transport.ts";
import { createStatusReader } from "../../../core/clients/nomad/allocation-statuses.ts";
import { createClusterReader } from "../../../core/clients/nomad/cluster.ts";
import { NOMAD } from "../../../core/clients/nomad/index.ts";
import { asInvocation, PartlyRead } from "../../../core/engine/ports/deadline.ts";
import { VirtualClock } from "../../../local/clock.ts";
import { answerNomad } from "../../../local/nomad/http.ts";
import { newJob } from "../../../local/nomad/job.ts";
import { NomadModel } from "../../../local/nomad/model.ts";

/** @param bytesEach what an allocation weighs with its tasks' events. */
function start({ allocations, secondsPerAnswer = 0, bytesEach = 0 }) {
  const model = new NomadModel(new VirtualClock());
  const { id: nodeId, name: nodeName } = model.addNode({ instanceId: "i-00000000000abc000" });
  const job = newJob({ id: "web", count: allocations });
  for (let number = 0; number < allocations; number++) {
    const running = { desiredStatus: "run", clientStatus: "running", health: true, failedOn: [] };
    model.state.add({ id: model.state.newId(), nodeId, nodeName, number, job, ...running });
  }
  let secondsLeft = 0;
  /** The number of allocations in each answer with the states of tasks. */
  const pages: number[] = [];
  async function send({ method, path: url, maxResponseBytes = 32e6 }) {
    secondsLeft -= secondsPerAnswer;
    const answer = answerNomad(model, { method, url, token: model.managementToken, body: "" });
    if (url.includes("task_states=false")) return answer;
    const { length } = JSON.parse(answer.body);
    if (length * bytesEach > maxResponseBytes) throw new ResponseTooLargeError("too long");
    pages.push(length);
    return answer;
  }
  const transport = { address: "model:", send, close() {} };
  const { http } = openApi(NOMAD, { address: "model:", token: async () => undefined, transport });
  const [read, indexes] = [createStatusReader(), createClusterReader(http)];
  function invoke() {
    secondsLeft = 24;
    return asInvocation(
      () => secondsLeft,
      () => read(http, indexes),
    );
  }
  return { state: model.state, pages, invoke };
}

it("a list that does not fit into one invocation is continued, and then brought up to date", async () => {
  const { state, pages, invoke } = start({ allocations: 6_500, secondsPerAnswer: 2.5 });
  const stopped = await invoke().catch((error) => error);
  expect(stopped).toBeInstanceOf(PartlyRead);
  expect(stopped.message).toBe("Drover has read 5000 allocations so far");

  const [first, second] = state.allocations.values();
  state.update(first, { clientStatus: "failed" });
  state.allocations.delete(second.id);
  const list = await invoke().catch(invoke);

  expect(list).toHaveLength(6_499);
  expect(list[0].status).toMatchObject({ id: first.id, clientStatus: "failed" });
  expect(pages).toEqual([...Array(6).fill(1_000), 500, 1]);
});

it("allocations with many events are read in smaller pages", async () => {
  const { pages, invoke } = start({ allocations: 1_000, bytesEach: 40_000 });

  expect(await invoke()).toHaveLength(1_000);
  expect(pages).toEqual([200, 200, 200, 200, 200]);
});
