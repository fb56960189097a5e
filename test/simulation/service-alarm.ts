import { OUTCOME_SOURCE } from "../../core/contracts/names.ts";
import { secondsBetween } from "../../core/contracts/util/time.ts";
import type { AlarmName } from "../../infra/constructs/alarm-table.ts";
import { jobKey } from "../../local/nomad/job.ts";
import { stateChanges } from "../helpers/alarms.ts";
import { Notifying } from "../helpers/notifying.ts";
import { INIT_CONFIG } from "./setting.ts";
import type { Broken, Invariant, World } from "./world.ts";

// Whether a service is down is read from the models. What its owner knows is read from the mails and the alarms of the
// unchanged file of `drover init`.

const UNNOTICED_MINUTES = 30;
/** The mail about the end of an earlier outage may be on its way for this long. */
const IN_FLIGHT_MINUTES = 5;

export const ALARM_INVARIANTS: Readonly<Record<string, Invariant>> = {
  "the owner gets the name of a service that is down within 30 minutes, and no OK before the end": {
    watch: downUnnoticed,
  },
};

interface Outage {
  readonly since: Date;
  /** For how long it has lasted while the sweep could watch the services. */
  minutes: number;
  isTold?: boolean;
}

/** The count pauses while an urgent alarm says that the sweep is blind: nobody can name a job without reading Nomad. */
function downUnnoticed(world: World, broken: Broken): void {
  const mails = receiveMails(world);
  const isOn = (alarm: AlarmName) =>
    stateChanges(alarm, world.sweeping.samples, world.clock.now()).at(-1)?.state === "ALARM";
  watchOutages(world, (job, outage) => {
    if (!isOn("sweep-source-unread") && !isOn("sweep-not-running")) outage.minutes += 1;
    // A mail names a job in its subject, before a reason, or in its list.
    const named = new RegExp(`^(- |\\[\\S+\\] )?${job}:|^- also:.* ${job}(,|$)`, "m");
    const latest = mails.findLast(({ text }) => named.test(text));
    const isKnown = latest?.subject.endsWith("no healthy replica") && isOn("service-down");
    const down = `${job} has been down since ${outage.since.toISOString()}`;
    if (isKnown)
      outage.isTold = secondsBetween(outage.since, world.clock.now()) > 60 * IN_FLIGHT_MINUTES;
    else if (outage.isTold) broken(`${down}, and its owner was told that it is over`);
    else if (outage.minutes > UNNOTICED_MINUTES) broken(`${down}, and its owner was not told`);
  });
}

/** notify has a model of AWS to itself, so that it changes no story by drawing random numbers. */
function receiveMails({ clock, cluster }: World) {
  const notifying = new Notifying({ config: INIT_CONFIG, clock });
  cluster.aws.eventBridge.onEvent(({ source, "detail-type": type, detail }) => {
    if (source === OUTCOME_SOURCE) notifying.tell(type, detail);
  });
  return notifying.aws.mails;
}

/** Calls back every minute for each service of which no replica serves. */
function watchOutages(world: World, look: (job: string, outage: Outage) => void): void {
  const { nomad } = world.cluster;
  let outages = new Map<string, Outage>();
  const check = () => {
    const down = [...nomad.state.jobs.values()].filter(
      ({ id, namespace, type, count, stopped }) =>
        type === "service" && count > 0 && !stopped && nomad.serving(id, namespace).length === 0,
    );
    const names = down.map((job) => jobKey(job).replace(/^default\//, ""));
    outages = new Map(
      names.map((job) => [job, outages.get(job) ?? { since: world.clock.now(), minutes: 0 }]),
    );
    for (const [job, outage] of outages) look(job, outage);
    world.clock.in(60, check);
  };
  check();
}
