import { FUNCTION_NAMES } from "../../../core/contracts/functions.ts";

/** The properties of an alarm in a template. */
export interface TemplateAlarm {
  readonly AlarmName: string;
  readonly MetricName: string;
  readonly Statistic: string;
  readonly Period: number;
  readonly EvaluationPeriods: number;
  readonly DatapointsToAlarm?: number;
  readonly Threshold: number;
  readonly ComparisonOperator: string;
  readonly TreatMissingData?: string;
}

/** A time in which something was so, in minutes of the season. */
export interface Episode {
  readonly name: string;
  readonly from: number;
  to: number;
}

/** CloudWatch: it keeps the metrics that a template's alarms watch, and evaluates those alarms. */
export class Alarms {
  readonly #watched: Map<string, Series[]>;

  constructor(deployment: string, alarms: readonly TemplateAlarm[], minutes: number) {
    const all = alarms.map((alarm) => new Series(deployment, alarm, minutes));
    this.#watched = Map.groupBy(all, ({ source, alarm }) => `${source} ${alarm.MetricName}`);
  }

  /** @param source the function that writes the metric or that it is about, or `platform`. */
  put(source: string, metric: string, value: number, minute: number): void {
    for (const series of this.#watched.get(`${source} ${metric}`) ?? []) series.put(value, minute);
  }

  /** The times in which an alarm was on, named `function/alarm`, the earliest first. */
  episodes(until: number): Episode[] {
    const all = [...this.#watched.values()].flat().flatMap((series) => series.episodes(until));
    return all.sort((a, b) => a.from - b.from);
  }
}

const STATISTICS: Readonly<Record<string, (before: number, value: number) => number>> = {
  Sum: (before, value) => before + value,
  SampleCount: (before, value) => before + value,
  Maximum: Math.max,
};

const COMPARISONS: Readonly<Record<string, (value: number, threshold: number) => boolean>> = {
  LessThanThreshold: (value, threshold) => value < threshold,
  GreaterThanOrEqualToThreshold: (value, threshold) => value >= threshold,
};

/** One alarm with its metric: a value for each minute, NaN where there is none. */
class Series {
  readonly alarm: TemplateAlarm;
  readonly source: string;
  readonly #name: string;
  readonly #minutes: number;
  #values: Float32Array | undefined;

  constructor(deployment: string, alarm: TemplateAlarm, minutes: number) {
    if (!STATISTICS[alarm.Statistic] || !COMPARISONS[alarm.ComparisonOperator])
      throw new Error(`the season can't evaluate the alarm ${alarm.AlarmName}`);
    const name = alarm.AlarmName.slice(deployment.length + 1);
    const source = FUNCTION_NAMES.find((each) => name.startsWith(`${each}-`));
    this.alarm = alarm;
    this.source = source ?? "platform";
    this.#name = `${this.source}/${name.slice(source ? source.length + 1 : 0)}`;
    this.#minutes = minutes;
  }

  put(value: number, minute: number): void {
    this.#values ??= new Float32Array(this.#minutes).fill(Number.NaN);
    const sample = this.alarm.Statistic === "SampleCount" ? 1 : value;
    this.#values[minute] = this.#combine(this.#values[minute], sample);
  }

  /**
   * Evaluates once a minute, over sliding periods. CloudWatch looks further back where data points are missing, so its
   * alarms end some minutes later.
   */
  episodes(until: number): Episode[] {
    const { Period, EvaluationPeriods: periods, DatapointsToAlarm = periods } = this.alarm;
    if (!this.#values && !this.#isBreaching(Number.NaN)) return [];
    const length = Period / 60;
    const breaching = new Uint8Array(until);
    const episodes: Episode[] = [];
    for (let now = 0; now < until; now++) {
      let value = Number.NaN;
      for (let at = Math.max(0, now - length + 1); at <= now; at++)
        value = this.#combine(value, this.#values?.[at] ?? Number.NaN);
      breaching[now] = Number(this.#isBreaching(value));
      let count = 0;
      for (let n = 0; n < periods && n * length <= now; n++) count += breaching[now - n * length];
      if (count < DatapointsToAlarm) continue;
      const last = episodes.at(-1);
      if (last?.to === now) last.to = now + 1;
      else episodes.push({ name: this.#name, from: now, to: now + 1 });
    }
    return episodes;
  }

  #combine(before: number, value: number): number {
    if (Number.isNaN(before)) return value;
    return Number.isNaN(value) ? before : STATISTICS[this.alarm.Statistic](before, value);
  }

  #isBreaching(value: number): boolean {
    const { TreatMissingData, ComparisonOperator, Threshold } = this.alarm;
    if (Number.isNaN(value)) return TreatMissingData === "breaching";
    return COMPARISONS[ComparisonOperator](value, Threshold);
  }
}
