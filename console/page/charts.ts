import { html } from "htm/preact";
import { h } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import type uPlot from "uplot";
import type { Chart, Charts, Section } from "../server/view.ts";
import { type Open, section, shortTime, utc } from "./parts.ts";

/** A card with charts, and the links that choose their range. */
export function chartsCard({ ranges = [], charts, ...card }: Section, open: Open) {
  const links = ranges.map(
    ({ text, href, isCurrent }) => html`<a href=${href} aria-current=${isCurrent}>${text}</a>`,
  );
  return section(card, open, {
    aside: html`<div class="ranges" role="group" aria-label="Range">${links}</div>`,
    body: charts && h(Figures, charts),
  });
}

/** The charts share a cursor. Their captions have the numbers, since a canvas has no text. */
function Figures(all: Charts) {
  const { times, charts, listed } = all;
  const [step, setStep] = useState<number>();
  const at = step === undefined ? undefined : times[step];
  const figure = (chart: Chart) => {
    const { title, unit, values, reserved, latest, highest } = chart;
    const pointed = [values, reserved].flatMap(
      (each) => each?.[step ?? 0]?.toLocaleString("en") ?? [],
    );
    const [value, about] = at
      ? [values[step ?? 0] === null ? "-" : `${pointed.join(" of ")} ${unit}`, shortTime(at)]
      : [latest, `highest ${highest}`];
    return html`<figure key=${title}>
      <figcaption>
        <h3>${title}</h3><strong class="whole">${value}</strong><span class="whole">${about}</span>
      </figcaption>
      ${h(Plot, { all, chart, onStep: setStep })}
    </figure>`;
  };
  const mark = ({ at, kind, text }: Charts["listed"][number]) =>
    html`<li><i data-kind=${kind} /><time>${shortTime(at)}</time><span>${text}</span></li>`;
  return html`
    <div class="charts">${charts.map(figure)}</div>
    <ul class="marks">
      ${listed.map(mark)}
      <li class="muted"><i data-kind="reserved" />Dashed: the reservation. All replicas together; times in UTC.</li>
    </ul>`;
}

interface PlotProps {
  readonly all: Charts;
  readonly chart: Chart;
  readonly onStep: (step: number | undefined) => void;
}

const HEIGHT = 150;

function Plot(props: PlotProps) {
  const { all, chart } = props;
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    const box = element.current;
    if (!box) return undefined;
    // Loaded here, so that the other pages do without it.
    const drawn = import("uplot").then(({ default: UPlot }) => {
      const data = [all.times, chart.values, ...(chart.reserved ? [chart.reserved] : [])];
      const plot = new UPlot(optionsOf(UPlot, box, props), data as uPlot.AlignedData, box);
      const resizes = new ResizeObserver(() =>
        plot.setSize({ width: box.clientWidth, height: HEIGHT }),
      );
      resizes.observe(box);
      // Its colour has a transition, which tells of a change of the theme.
      box.ontransitionend = () => plot.redraw(false, true);
      return () => {
        resizes.disconnect();
        plot.destroy();
      };
    });
    return () => void drawn.then((remove) => remove());
  }, [all.times[0], all.times.at(-1)]);
  return html`<div class="plot" ref=${element} role="img" aria-label="Chart of ${chart.title}" />`;
}

function optionsOf(
  UPlot: typeof uPlot,
  box: HTMLElement,
  { all, chart, onStep }: PlotProps,
): uPlot.Options {
  const style = getComputedStyle(box);
  const colour = (name: string): string => style.getPropertyValue(`--${name}`);
  const axis: uPlot.Axis = {
    stroke: () => style.color,
    font: `11px ${style.fontFamily}`,
    grid: { stroke: "#8883", width: 1 },
    ticks: { show: false },
  };
  const line = { stroke: colour("blue"), fill: `${colour("blue")}22`, width: 1.5 };
  const reserved = { stroke: () => style.color, dash: [5, 4], width: 1, points: { show: false } };
  const drawMarks = (plot: uPlot): void => {
    const { ctx, bbox } = plot;
    for (const { at, kind } of all.marks) {
      const x = Math.min(Math.max(plot.valToPos(at, "x", true), bbox.left), bbox.left + bbox.width);
      // A crash loop has a restart in every step, whose lines would hide the chart.
      const height = kind === "restart" ? 8 * devicePixelRatio : bbox.height;
      ctx.fillStyle = colour(kind);
      ctx.fillRect(x - devicePixelRatio, bbox.top, 2 * devicePixelRatio, height);
    }
  };
  return {
    width: box.clientWidth,
    height: HEIGHT,
    ms: 1,
    tzDate: (at) => UPlot.tzDate(new Date(at), "Etc/UTC"),
    padding: [8, 18, 0, 0],
    legend: { show: false },
    cursor: { y: false, drag: { x: false, y: false }, sync: { key: "charts" } },
    scales: { y: { range: (_plot, _min, max) => [0, (max || 1) * 1.12] } },
    axes: [
      { ...axis, size: 24, space: 64, values: (_plot, times) => times.map(tickOf) },
      { ...axis, size: 48, space: 28, values: (_plot, values) => values.map(COMPACT.format) },
    ],
    series: [{}, line, ...(chart.reserved ? [reserved] : [])],
    hooks: { drawAxes: [drawMarks], setCursor: [({ cursor }) => onStep(cursor.idx ?? undefined)] },
  };
}

const COMPACT = new Intl.NumberFormat("en", { notation: "compact", maximumSignificantDigits: 3 });
const DAY = new Intl.DateTimeFormat("en-GB", { day: "numeric", month: "short", timeZone: "UTC" });

function tickOf(at: number): string {
  const time = utc(at).slice(11, 16);
  return time === "00:00" ? DAY.format(at) : time;
}
