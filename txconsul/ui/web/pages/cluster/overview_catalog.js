// The services and nodes that fail or are in maintenance, for the overview.
import { html } from "../../vendor/preact-htm.js";
import { markOfCatalog } from "../../diagnosis.js";
import { ServiceHealth, Since, cause } from "../../health.js";
import { Status, plural } from "../../parts.js";
import { address } from "../../router.js";
import { Tile } from "./cluster_parts.js";

const SHOWN_MAX = 6;

const number = (count) => count.toLocaleString("en");
const inMaintenance = (row) => row.Status === "maintenance";
const listAddress = (dc, kind) => address(dc, kind.toLowerCase());

function noteOf({ failing, resting, isWhole, old }) {
  if (!isWhole) return "No permission for all";
  if (old) return "May be outdated";
  const notes = [failing && `${number(failing)} failing`, resting && `${number(resting)} in maintenance`];
  return notes.filter(Boolean).join(", ") || "None failing";
}

// kind: "Services" or "Nodes". unknown: what to say if nothing is known. old: the numbers may be outdated.
export function CatalogTile({ dc, kind, catalog, unknown, old }) {
  const to = listAddress(dc, kind);
  if (!catalog) return html`<${Tile} title=${kind} status="unknown" value="–" to=${to} note=${unknown} />`;
  const failing = catalog[`Failing${kind}`];
  const resting = catalog[`${kind}InMaintenance`];
  const total = catalog[`Total${kind}`];
  const isWhole = typeof total === "number";
  const status = markOfCatalog(catalog, kind)?.status || (isWhole && !old ? "passing" : "unknown");
  const figure = isWhole
    ? { value: number(total - failing - resting), unit: `of ${number(total)} healthy` }
    : { value: failing ? number(failing) : "–", unit: failing ? "failing" : "" };
  const note = noteOf({ failing, resting, isWhole, old });
  return html`<${Tile} title=${kind} status=${status} to=${to} note=${note} ...${figure} />`;
}

// The check's own words, unless the cause says it all.
const outputOf = (row) => (inMaintenance(row) || row.Check === "Serf Health Status" ? "" : row.Output);

const Row = ({ dc, kind, row }) => html`<li><a class="row failing" href=${address(dc, kind.toLowerCase(), row.Name)}>
  <span><strong>${row.Name}</strong> <span class="soft">${cause(row)}</span>
    ${outputOf(row) && html`<code>${outputOf(row)}</code>`}</span>
  ${kind === "Services" ? html`<${ServiceHealth} service=${row} />` : html`<${Status} status=${row.Status} />`}
  <span><${Since} of=${row} /></span></a></li>`;

function Rows({ dc, title, kind, rows, count }) {
  if (!count) return null;
  const shown = rows.slice(0, SHOWN_MAX);
  const more = count - shown.length;
  return html`<section aria-label=${title}><h2>${title} <span class="soft">${number(count)}</span></h2>
    <ul class="list">${shown.map((row) => html`<${Row} key=${row.Name} dc=${dc} kind=${kind} row=${row} />`)}
      ${
        more > 0 &&
        html`<li><a class="row soft" href=${listAddress(dc, kind)}>
          Show ${plural(more, `${shown.length ? "more " : ""}${kind.toLowerCase().slice(0, -1)}`)}</a></li>`
      }</ul></section>`;
}

export function FailingCatalog({ dc, failing }) {
  const kinds = ["Services", "Nodes"];
  const rows = (kind, resting) => (failing[kind] || []).filter((row) => inMaintenance(row) === resting);
  return html`${kinds.map(
    (kind) => html`<${Rows} dc=${dc} title=${`Failing ${kind.toLowerCase()}`} kind=${kind} rows=${rows(kind, false)}
      count=${failing[`Failing${kind}`]} />`,
  )}${kinds.map(
    (kind) => html`<${Rows} dc=${dc} title=${`${kind} in maintenance`} kind=${kind} rows=${rows(kind, true)}
      count=${failing[`${kind}InMaintenance`]} />`,
  )}`;
}
