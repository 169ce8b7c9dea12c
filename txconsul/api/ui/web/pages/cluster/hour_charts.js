// The last hour of the servers' requests, errors and commit time, as small charts.
import { html, useState } from "../../vendor/preact-htm.js";
import { briefly, hourAndMinute } from "../../time.js";

const HEIGHT = 40; // in the units of the drawing; a step of time has the width 1
const MARGIN = 2; // above the highest value and below zero, for the width of the line

const isKnown = (value) => typeof value === "number";
const rate = (value) =>
  `${value.toLocaleString("en", value < 10 ? { maximumSignificantDigits: 2 } : { maximumFractionDigits: 0 })}/s`;

// peaks: the list with the highest single values, if the chart shows means. absent: what a missing value means.
const CHARTS = [
  { title: "Requests", name: "Requests", words: rate, absent: "not known" },
  { title: "Errors", name: "Errors", words: rate, absent: "not known", isBad: true },
  { title: "Commit time", name: "CommitTime", peaks: "CommitTimeMax", words: briefly, absent: "no commits" },
];

// The runs of known values, each as [[x, y], ...]. A line is not drawn across unknown ones.
function runsOf(values) {
  const top = Math.max(1, ...values.filter(isKnown)); // so that a single error is not a high peak
  const runs = [];
  for (const [i, value] of values.entries()) {
    if (!isKnown(value)) continue;
    if (!isKnown(values[i - 1])) runs.push([]);
    runs.at(-1).push([i + 0.5, HEIGHT - MARGIN - ((HEIGHT - 2 * MARGIN) * value) / top]);
  }
  return runs.map((run) => [[run[0][0] - 0.5, run[0][1]], ...run, [run.at(-1)[0] + 0.5, run.at(-1)[1]]]);
}

const lineOf = (run) => `M${run.join("L")}`;
const areaOf = (run) => `${lineOf(run)}V${HEIGHT}H${run[0][0]}z`;

// at: the position that the pointer is on, or null. All charts show the values of that minute.
function Chart({ title, name, peaks, words, absent, isBad, series, at, pointAt }) {
  const values = series[name] || [];
  const latest = values.findLastIndex(isKnown);
  const shown = at ?? latest;
  const highest = Math.max(0, ...(series[peaks] || values).filter(isKnown));
  const summary = latest < 0 ? "" : highest ? `at most ${words(highest)}` : "none";
  const time = hourAndMinute(new Date(Date.parse(series.Start) + shown * series.Step * 1000));
  const runs = runsOf(values);
  const move = (event) => {
    const { left, width } = event.currentTarget.getBoundingClientRect();
    pointAt(Math.max(0, Math.min(values.length - 1, Math.floor(((event.clientX - left) / width) * values.length))));
  };
  return html`<div class=${`tile hour ${isBad && highest ? "critical" : ""}`}><span class="title">${title}</span>
    <span class="figure"><b>${isKnown(values[shown]) ? words(values[shown]) : "–"}</b>${" "}
      <span class="soft">${!isKnown(values[shown]) && `${absent} `}${shown >= 0 && (at !== null || shown < values.length - 1) && `at ${time}`}</span></span>
    <svg viewBox=${`0 0 ${values.length || 1} ${HEIGHT}`} preserveAspectRatio="none" role="img"
      aria-label=${`${title} in the last hour: ${summary || absent}`} onPointerMove=${move} onPointerLeave=${() => pointAt(null)}>
      <path class="area" d=${runs.map(areaOf).join("")} /><path class="curve" d=${runs.map(lineOf).join("")} />
      ${at !== null && html`<path class="pointer" d=${`M${at + 0.5} 0V${HEIGHT}`} />`}</svg>
    <span class="line soft"><span>${hourAndMinute(new Date(series.Start))}</span><span>${summary}</span><span>now</span></span></div>`;
}

// The series without the time before its first value, so that the charts of a young cluster use their width.
function fromFirstValue(series) {
  const first = Math.max(
    0,
    (series.Requests || []).findIndex((_, i) => CHARTS.some(({ name }) => isKnown(series[name]?.[i]))),
  );
  const cut = Object.entries(series).map(([name, value]) => [name, Array.isArray(value) ? value.slice(first) : value]);
  const start = new Date(Date.parse(series.Start) + first * series.Step * 1000);
  return { ...Object.fromEntries(cut), Start: start.toJSON() };
}

export function HourCharts({ series: hour }) {
  const series = fromFirstValue(hour);
  const [at, pointAt] = useState(null);
  return html`<div class="tiles hours">${CHARTS.map(
    (chart) => html`<${Chart} ...${chart} series=${series} at=${at} pointAt=${pointAt} />`,
  )}</div>`;
}
