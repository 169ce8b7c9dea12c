// What the doctor has tried, and whether it worked.
import { html } from "../../vendor/preact-htm.js";
import { Elapsed, briefly, dateOf } from "../../time.js";
import { Sign } from "./cluster_parts.js";

// In the order in which they are shown.
const SIGNS = { failed: "critical", unknown: "unknown", ok: "passing" };
const NODES_MAX = 3;
// The leader skips its test signature if it has made one recently. A time below this says nothing about signing.
const SIGNATURE_NS_MIN = 1e6;

const placeOf = (probe) => Object.keys(SIGNS).indexOf(probe.State);

function Result({ probe }) {
  if (probe.State === "unknown") return "not tried";
  if (probe.State === "failed")
    return dateOf(probe.Since) ? html`fails for <${Elapsed} time=${probe.Since} />` : "fails";
  if (probe.FromTraffic) return "by real requests";
  const isTimed = probe.Name === "sign" ? probe.Duration >= SIGNATURE_NS_MIN : probe.Duration > 0;
  return isTimed ? briefly(probe.Duration / 1e6) : "works";
}

function namesOf(nodes) {
  const more = nodes.length - NODES_MAX;
  return nodes.slice(0, NODES_MAX).join(", ") + (more > 0 ? ` and ${more} more` : "");
}

function Probe({ probe }) {
  const status = SIGNS[probe.State] || "unknown";
  const where = probe.Nodes?.length ? `At ${namesOf(probe.Nodes)}: ` : "";
  return html`<li class=${`probe ${status}`} data-probe=${probe.Name}><${Sign} status=${status} /><span>${probe.Title}</span>
    <span class="detail"><${Result} probe=${probe} /></span>
    ${probe.Error && html`<span class="soft why">${where}${probe.Error}</span>`}</li>`;
}

export const Probes = ({ probes }) =>
  probes?.length > 0 &&
  html`<section aria-label="What was tried"><h2>What was tried</h2><ul class="card probes">
    ${probes.toSorted((a, b) => placeOf(a) - placeOf(b)).map((probe) => html`<${Probe} probe=${probe} />`)}</ul></section>`;
