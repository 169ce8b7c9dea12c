// What has happened in the last day, and the charts of the last hour, for the overview.
import { html, useState } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { useGoneNodes, useGoneServices } from "../../data/registered.js";
import { options } from "../../options.js";
import { address } from "../../router.js";
import { Ago, dateAndTime, dateOf, timeOfDay } from "../../time.js";
import { Sign, isDenied, isOld, serversAddress } from "./cluster_parts.js";
import { HourCharts } from "./hour_charts.js";

const POLL_SECONDS = 10;
const DAY_MS = 86400 * 1000;
const SLOTS = 96; // of the bar
const SPANS = [2, 4, 10, 20, 30, 60, 120, 240, 480, 720, 1440]; // minutes that the bar may show
const SHOWN = 8; // events, at first
const STEP = 50;
// By an event's severity, the worst first.
const SIGNS = { critical: "critical", warning: "warning", ok: "passing", info: "event" };
// [name in the response, text, how the kinds of its events begin]
const GROUPS = [
  ["leaders", "Elections", "leader"],
  ["members", "Members", "member"],
  ["findings", "Findings", "finding"],
  ["checks", "Checks", "check"],
  ["restores", "Restores", "restore"],
];

const groupOf = (event) => GROUPS.find(([, , start]) => event.Kind.startsWith(start))?.[0];
const signOf = (event) => SIGNS[event.Severity] || "event";

// The node of an event about the checks of one node.
const nodeOf = (event) => groupOf(event) === "checks" && !event.Service && event.Nodes?.length === 1 && event.Nodes[0];

// The address of the page with the details, or null. isGone: {node, service}; see registered.js.
function detailsOf(dc, event, isGone) {
  const group = groupOf(event);
  if (group === "leaders") return serversAddress(dc);
  if (group === "members") return address(dc, "members");
  if (event.Service) return isGone.service(event.Service) ? null : address(dc, "services", event.Service, "instances");
  const node = nodeOf(event);
  return node && !isGone.node(node) ? address(dc, "nodes", node) : null;
}

const ago = (minutes) => (minutes < 60 ? `${minutes} min ago` : `${minutes / 60} h ago`);

// The day from left to right, or less if less is known. Each part has the colour of its worst event.
function DayBar({ timeline, events }) {
  const times = [timeline.Since, ...(timeline.Events || []).map((event) => event.Time)];
  const age = Date.parse(timeline.Time) - Math.min(...times.map(Date.parse));
  const minutes = SPANS.find((one) => one * 60000 >= age) ?? SPANS.at(-1);
  const span = minutes * 60000;
  const start = Date.parse(timeline.Time) - span;
  const slotOf = (time) => Math.min(SLOTS - 1, Math.floor(((Date.parse(time) - start) / span) * SLOTS));
  const known = slotOf(timeline.Since);
  const slots = Array.from({ length: SLOTS }, (_, slot) => {
    const own = events.filter((event) => slotOf(event.Time) === slot);
    const sign = Object.values(SIGNS).find((one) => own.some((event) => signOf(event) === one));
    const titles = own.slice(0, SHOWN).map((event) => `${timeOfDay(new Date(event.Time))} ${event.Title}`);
    return html`<i class=${sign || (slot < known ? "unknown" : "")} title=${titles.join("\n")}></i>`;
  });
  return html`<div class="day" aria-hidden="true"><div class="slots">${slots}</div>
    <div class="line soft"><span>${ago(minutes)}</span><span>${ago(minutes / 2)}</span><span>now</span></div></div>`;
}

function Event({ event, to }) {
  const date = new Date(event.Time);
  return html`<li class="event-row" data-kind=${event.Kind}>
    <time class="soft" datetime=${event.Time} title=${dateAndTime(date)}>${timeOfDay(date)}</time>
    <${Sign} status=${signOf(event)} /><span>${to ? html`<a href=${to}>${event.Title}</a>` : event.Title}</span>
    <span class="since"><${Ago} time=${event.Time} /></span></li>`;
}

function Events({ dc, timeline }) {
  const [group, setGroup] = useState("");
  const [count, setCount] = useState(SHOWN);
  const events = (timeline.Events || []).filter((event) => !group || groupOf(event) === group);
  const shown = events.slice(0, count);
  const isGone = {
    node: useGoneNodes(dc, shown.map(nodeOf).filter(Boolean)),
    service: useGoneServices(shown.some((event) => event.Service) && dc),
  };
  const hidden = events.length - count;
  const cut = (timeline.Truncated || []).map((name) => (name === "servers" ? "members" : name));
  const truncated = GROUPS.filter(([name]) => cut.includes(name) && (!group || name === group));
  const isShort = dateOf(timeline.Since) && Date.parse(timeline.Time) - Date.parse(timeline.Since) < DAY_MS - 60000;
  return html`<section aria-label="Last day"><div class="line"><h2>Last day</h2>
      <select aria-label="Kind of event" value=${group} onChange=${(event) => setGroup(event.target.value)}>
        <option value="">All events</option>${GROUPS.map(([name, text]) => html`<option value=${name}>${text}</option>`)}</select></div>
    <div class="list"><${DayBar} timeline=${timeline} events=${events} />
      ${
        events.length
          ? html`<ol class="events">${shown.map((event) => html`<${Event} event=${event} to=${detailsOf(dc, event, isGone)} />`)}</ol>`
          : html`<p class="row soft">No events${group && " of this kind"}${options.accessControl && " that your token may read"}.</p>`
      }
      ${
        hidden > 0 &&
        html`<div class="row"><button class="plain" onClick=${() => setCount(count + STEP)}>
          Show ${hidden > STEP ? `${STEP} more of ${hidden}` : `${hidden} more`}</button></div>`
      }</div>
    <p class="soft caveat">${isShort && html`Events are known since the longest running server started, <${Ago} time=${timeline.Since} />. `}
      ${truncated.length > 0 && `Older events are left out for ${truncated.map(([, text]) => text.toLowerCase()).join(", ")}.`}</p></section>`;
}

function whyMissing(result) {
  if (isDenied(result)) return "The timeline and the charts need the permission operator:read.";
  if (result.error) return `The timeline and the charts cannot be read: ${result.error.message}`;
  return "The servers keep no timeline and no charts: they run Consul.";
}

export function Timeline({ dc }) {
  const result = useLive(url`/v1/txconsul/timeline?dc=${dc}`, { polls: true, every: POLL_SECONDS });
  const timeline = result.data;
  if (timeline === undefined && !result.error) return null;
  if (!timeline)
    return html`<section aria-label="Last day"><h2>Last day</h2><p class="card soft">${whyMissing(result)}</p></section>`;
  const missing = timeline.MissingServers || [];
  return html`<section aria-label="Last hour">
      <h2>Last hour <span class="soft">${isOld(result) ? html`last known, <${Ago} time=${timeline.Time} />` : "at the servers"}</span></h2>
      <${HourCharts} series=${timeline.Series} />
      ${missing.length > 0 && html`<p class="soft caveat">Without the figures of ${missing.join(", ")}.</p>`}</section>
    <${Events} dc=${dc} timeline=${timeline} />`;
}
