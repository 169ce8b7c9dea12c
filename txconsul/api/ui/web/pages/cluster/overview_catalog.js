// The services and nodes that fail or are in maintenance, for the overview.
import { html } from "../../vendor/preact-htm.js";
import { markOfAll, markOfCatalog, unavailableOf } from "../../data/diagnosis.js";
import { ServiceHealth, Since, cause, placeOf, shortened } from "../../health.js";
import { Status, plural } from "../../parts.js";
import { address } from "../../router.js";
import { Ago } from "../../time.js";
import { useUncheckedGateways } from "../catalog/gateway_checks.js";
import { Tile } from "./cluster_parts.js";

const SHOWN_MAX = 6;
const ONLY_MAINTENANCE = "?status=maintenance";

const number = (count) => count.toLocaleString("en");
const inMaintenance = (row) => row.Status === "maintenance";
const listAddress = (dc, kind) => address(dc, kind.toLowerCase());

export const readsAll = (catalog) => typeof catalog.TotalNodes === "number";

function noteOf(catalog, total, old, counts) {
  if (!readsAll(catalog)) return "No permission for all";
  if (old) return "May be outdated";
  if (total === undefined) return "Total not known";
  const notes = counts.filter(([count]) => count).map(([count, words]) => `${number(count)} ${words}`);
  return notes.join(", ") || "None failing";
}

function figureOf(catalog, total, failing, resting, word) {
  if (typeof total === "number") {
    return { value: number(Math.max(total - failing - resting, 0)), unit: `of ${number(total)} ${word}` };
  }
  return failing || readsAll(catalog) ? { value: number(failing), unit: "failing" } : { value: "–" };
}

// A service counts as available while one of its instances gets requests. Of a gateway without a check, that is not known.
function ServicesTile({ dc, catalog, old }) {
  const { paused, failed } = unavailableOf(catalog);
  const { TotalServices: registered, FailingServices: failing, LostServices: lost = 0 } = catalog;
  const unchecked = useUncheckedGateways(dc);
  const otherwise = lost ? "warning" : !readsAll(catalog) || old || unchecked ? "unknown" : "passing";
  const total = readsAll(catalog) ? registered + lost : null;
  const note = noteOf(catalog, total, old, [
    [failed, "failing"],
    [lost, "removed with a node"],
    [paused, "in maintenance"],
    [failing - failed, "degraded"],
    [catalog.ServicesInMaintenance - paused, "partly in maintenance"],
    [unchecked, "not checked"],
  ]);
  const figure = figureOf(catalog, total, total === null ? failing : failed, paused + lost + unchecked, "available");
  return html`<${Tile} title="Services" status=${markOfCatalog(catalog, "Services")?.status || otherwise}
    to=${listAddress(dc, "Services")} note=${note} ...${figure} />`;
}

// kind: "Services", "Nodes" or "Checks". unknown: what to say if nothing is known. old: the numbers may be outdated.
// removed: the number of failed servers that are no longer in the catalog.
export function CatalogTile({ dc, kind, catalog, unknown, old, removed = 0 }) {
  const isOfChecks = kind === "Checks";
  const to = isOfChecks ? null : listAddress(dc, kind);
  if (!catalog) return html`<${Tile} title=${kind} status="unknown" value="–" to=${to} note=${unknown} />`;
  if (kind === "Services") return html`<${ServicesTile} dc=${dc} catalog=${catalog} old=${old} />`;
  const failing = catalog[`Failing${kind}`] || 0;
  const resting = catalog[`${kind}InMaintenance`] || 0;
  const mark = isOfChecks ? markOfAll(null, catalog) : markOfCatalog(catalog, kind);
  const otherwise = !readsAll(catalog) || old ? "unknown" : resting ? "maintenance" : "passing";
  const status = failing || removed ? mark?.status || "warning" : otherwise;
  const total = catalog[`Total${kind}`];
  const note = noteOf(catalog, total, old, [
    [failing, "failing"],
    [removed, removed === 1 ? "failed server removed" : "failed servers removed"],
    [resting, "in maintenance"],
  ]);
  const figure = figureOf(catalog, total, failing, resting, isOfChecks ? "passing" : "healthy");
  return html`<${Tile} title=${kind} status=${status} to=${to} note=${note} ...${figure} />`;
}

// The check's own words, unless the cause says it all.
const outputOf = (row) => (inMaintenance(row) || row.Check === "Serf Health Status" ? "" : shortened(row.Output || ""));
const causeOf = (row) => [placeOf(row), cause(row)].filter(Boolean).join(" · ");

function rowAddress(dc, kind, row) {
  if (kind === "Services" && inMaintenance(row))
    return address(dc, "services", row.Name, "instances") + ONLY_MAINTENANCE;
  return address(dc, kind.toLowerCase(), row.Name);
}

const Row = ({ dc, kind, row }) => html`<li><a class="row failing" href=${rowAddress(dc, kind, row)}>
  <span><strong>${row.Name}</strong> <span class="soft">${causeOf(row)}</span>
    ${outputOf(row) && html`<code>${outputOf(row)}</code>`}</span>
  ${kind === "Services" ? html`<${ServiceHealth} service=${row} />` : html`<${Status} status=${row.Status} />`}
  <span><${Since} of=${row} /></span></a></li>`;

// query: selects these rows on the page of their kind.
function Rows({ dc, title, kind, rows, count, query = "" }) {
  if (!count) return null;
  const shown = rows.slice(0, SHOWN_MAX);
  const more = count - shown.length;
  return html`<section aria-label=${title}><h2>${title} <span class="soft">${number(count)}</span></h2>
    <ul class="list">${shown.map((row) => html`<${Row} key=${row.Name} dc=${dc} kind=${kind} row=${row} />`)}
      ${
        more > 0 &&
        html`<li><a class="row soft" href=${listAddress(dc, kind) + query}>
          Show ${plural(more, `${shown.length ? "more " : ""}${kind.toLowerCase().slice(0, -1)}`)}</a></li>`
      }</ul></section>`;
}

// Neither these services nor their nodes have a page.
function Lost({ rows, count }) {
  if (!count) return null;
  const title = "Services removed with their node";
  return html`<section aria-label=${title}><h2>${title} <span class="soft">${number(count)} in the last hour</span></h2>
    <ul class="list">${rows.map(
      (row) => html`<li class="row failing" key=${row.Name}>
        <span><strong>${row.Name}</strong> <span class="soft">Its last instance was on ${row.Node}, which was removed</span></span>
        <span><span class="state warning">no instances</span></span><span class="since"><${Ago} time=${row.Since} /></span></li>`,
    )}
      ${count > rows.length && html`<li class="row soft">and ${plural(count - rows.length, "more service")}</li>`}</ul></section>`;
}

export function FailingCatalog({ dc, failing }) {
  const kinds = ["Services", "Nodes"];
  const rows = (kind, resting) => (failing[kind] || []).filter((row) => inMaintenance(row) === resting);
  return html`${kinds.map(
    (kind) => html`<${Rows} dc=${dc} title=${`Failing ${kind.toLowerCase()}`} kind=${kind} rows=${rows(kind, false)}
      count=${failing[`Failing${kind}`]} />`,
  )}<${Lost} rows=${failing.Lost} count=${failing.LostServices} />${kinds.map(
    (kind) => html`<${Rows} dc=${dc} title=${`${kind} in maintenance`} kind=${kind} rows=${rows(kind, true)}
      count=${failing[`${kind}InMaintenance`]} query=${ONLY_MAINTENANCE} />`,
  )}`;
}
