import { answerOrRefuse, jsonAnswer, Refusal } from "../../../local/face.ts";
import { isRegistered } from "../../../local/stack/test-requests.ts";
import type { WholeCluster } from "../../helpers/whole-cluster.ts";

/** What the models lack for the drills: their tasks' output, a volume's content, and stored values. test/machines has the real ones. */
export class DrillTasks {
  /** The kept volume: the drill's rows, and a user's file. */
  rows = 0;
  userFile: string | undefined;
  isDnsBroken = false;
  /** Variables, keys and secrets, by path. */
  readonly stored = new Map<string, string>();
  readonly #logs = new Map<string, string[]>();
  readonly #world: WholeCluster;
  #lastRowAt = 0;

  constructor(world: WholeCluster) {
    this.#world = world;
    this.#tick();
  }

  #tick(): void {
    const { nomad, clock } = this.#world;
    const all = [...nomad.state.allocations.values()].filter(
      ({ job, clientStatus }) =>
        /^drover-(drill|verify)/.test(job.id) && clientStatus === "running",
    );
    for (const { id, job } of all.filter(({ nodeId }) => nomad.reaches(nodeId))) {
      const log = this.#logs.get(id) ?? [];
      this.#logs.set(id, log);
      if (/-(name|caller)$/.test(job.id)) {
        const listed = all.filter(
          (each) => each.job.type === "service" && isRegistered(nomad, each),
        );
        const target = !this.isDnsBroken && listed[log.length % listed.length];
        log.push(target && nomad.reaches(target.nodeId) ? "passed" : "no answer");
      } else if (job.id.endsWith("-inspect"))
        log.push(this.userFile ? `it has ${this.userFile}` : "passed");
      else if (job.id.endsWith("-remove")) {
        this.rows = 0;
        log.push("passed");
      } else if (job.hostVolume && nomad.state.jobs.has(`default/${job.id}`)) {
        const now = Math.floor(+clock.now() / 1_000);
        if (log.length === 0) log.push(`found ${this.rows} ${now - this.#lastRowAt}`);
        log.push(`confirmed ${++this.rows}`);
        this.#lastRowAt = now;
      }
    }
    clock.in(1, () => this.#tick());
  }

  /** Stands in front of a model's API. */
  around(model) {
    const send = async (request) => {
      const { method, body } = request;
      const [path] = request.path.split("?");
      if (/^\/v1\/(var|kv|secret)\//.test(path))
        return answerOrRefuse(() => this.#store(method, path.replace("metadata", "data"), body));
      const answer = await model.send({
        ...request,
        path: request.path.replace(/\bdc=[^&]*/, ""),
      });
      if (answer.status === 200 && path.includes("/fs/logs/"))
        return { ...answer, body: this.#logs.get(path.split("/").at(-1))?.join("\n") ?? "" };
      return answer;
    };
    return { ...model, send };
  }

  #store(method: string, path: string, body: string) {
    if (method === "PUT") this.stored.set(path, body);
    if (method === "DELETE") this.stored.delete(path);
    if (method !== "GET" || this.stored.has(path)) return jsonAnswer(this.stored.get(path));
    throw new Refusal(
      404,
      { var: "variable not found", secret: '{"errors":[]}' }[path.split("/")[2]],
    );
  }
}
