// The HTTP requests to this agent, by endpoint and by client, as in "txconsul top".
import { html, useState } from "../../vendor/preact-htm.js";
import { useLive } from "../../data/live.js";
import { Empty, Heading, Loaded, plural } from "../../parts.js";
import { OfThisAgent, Table, Tile, Tiles } from "./cluster_parts.js";

const SECONDS = 2; // for which the agent counts before it responds
const ROWS_MAX = 25;
const SECOND_NS = 1e9;

const sum = (rows, name) => rows.reduce((all, row) => all + row[name], 0);
const rate = (requests, seconds) => (requests / seconds).toLocaleString("en", { minimumFractionDigits: 1 });
const percent = (nanoseconds, seconds) => `${((100 * nanoseconds) / SECOND_NS / seconds).toFixed(1)}%`;

// The sums for each endpoint or client, those with the most CPU time first.
function totalsBy(column, rows) {
  const totals = new Map();
  for (const row of rows) {
    if (!totals.has(row[column])) totals.set(row[column], { name: row[column], cpu: 0, requests: 0, blocking: 0 });
    const total = totals.get(row[column]);
    total.cpu += row.CPUTime;
    total.requests += row.Requests;
    total.blocking += row.Blocking;
  }
  return [...totals.values()].sort((a, b) => b.cpu - a.cpu || b.requests - a.requests || b.blocking - a.blocking);
}

function Busiest({ column, rows, seconds }) {
  const totals = totalsBy(column, rows);
  const whole = sum(totals, "cpu") || 1;
  const row = ({ name, requests, blocking, cpu }) => html`<tr key=${name}>
    <th scope="row"><code>${name}</code></th>
    <td class="number">${rate(requests, seconds)}</td>
    <td class="number">${blocking.toLocaleString("en")}</td>
    <td class="number">${percent(cpu, seconds)}</td>
    <td class="wide share"><i style=${{ width: `${(100 * cpu) / whole}%` }}></i></td></tr>`;
  const columns = [
    [column],
    ["Requests/s", "number"],
    ["Blocking", "number"],
    ["CPU", "number"],
    ["Share of CPU", "wide"],
  ];
  return html`<section><h2>By ${column.toLowerCase()}</h2>
    <${Table} columns=${columns} kind="requests">${totals.slice(0, ROWS_MAX).map(row)}<//>
    ${totals.length > ROWS_MAX && html`<p class="soft below">and ${totals.length - ROWS_MAX} more</p>`}</section>`;
}

function Counts({ counts }) {
  const { Seconds: seconds, CPUTime: cpu } = counts;
  const rows = counts.Requests || [];
  return html`<${Tiles}>
      <${Tile} title="Requests" value=${rate(sum(rows, "Requests"), seconds)} unit="per second" />
      <${Tile} title="Blocking queries" value=${sum(rows, "Blocking").toLocaleString("en")} unit="waiting" />
      <${Tile} title="Clients" value=${new Set(rows.map((row) => row.Client)).size} unit="by address" />
      <${Tile} title="CPU" value=${percent(cpu, seconds)} unit="whole agent" /><//>
    ${
      rows.length
        ? ["Endpoint", "Client"].map((column) => html`<${Busiest} column=${column} rows=${rows} seconds=${seconds} />`)
        : html`<section><${Empty} title="No requests">The agent got none in ${plural(seconds, "second")}.<//></section>`
    }`;
}

export function Requests({ dc }) {
  const [paused, setPaused] = useState(null); // the counts that stay on the page
  const live = useLive(paused ? null : `/v1/txconsul/requests?seconds=${SECONDS}`, { polls: true, every: 0 });
  const counts = paused || live;
  return html`<${Heading} title="Live requests" note=${`to this agent, counted for ${SECONDS} seconds at a time`}>
      ${counts.data && html`<button onClick=${() => setPaused(paused ? null : live)}>${paused ? "Resume" : "Pause"}</button>`}<//>
    <${OfThisAgent} dc=${dc} />
    <${Loaded} of=${counts} what="The requests">${(data) => html`<${Counts} counts=${data} />`}<//>`;
}
