// The health of services, instances and nodes.
import { html } from "./vendor/preact-htm.js";
import { Status } from "./parts.js";

const STATUSES = ["critical", "warning", "passing"];

// The worst status of some checks. Without checks, a service counts as passing.
export const worst = (checks) =>
  STATUSES.find((status) => (checks || []).some((check) => check.Status === status)) || "passing";
// The same for a service of a list, which has the numbers of its failing checks.
export const statusOf = (service) =>
  service.ChecksCritical ? "critical" : service.ChecksWarning ? "warning" : "passing";
export const rank = (status) => STATUSES.indexOf(status);

// "http 8080, metrics 9102"; empty for a service with one port.
export const ports = ({ Ports }) => (Ports || []).map((port) => `${port.Name} ${port.Port}`).join(", ");

// How many fail. all: how many there are, as a number or in words.
export const attention = (failing, all) =>
  failing
    ? `${failing} of ${all.toLocaleString("en")} ${failing === 1 ? "needs" : "need"} attention`
    : `${all.toLocaleString("en")}, all healthy`;

// Checks with their output, the failing ones first.
export function Checks({ checks }) {
  const sorted = [...(checks || [])].sort((a, b) => rank(a.Status) - rank(b.Status) || a.Name.localeCompare(b.Name));
  if (!sorted.length) return html`<p class="soft">There are no checks. Without one, an instance counts as passing.</p>`;
  return html`<ul class="list">${sorted.map(
    (check) => html`<li class="row check" key=${check.CheckID}>
    <${Status} status=${check.Status} />
    <div><strong>${check.Name || check.CheckID}</strong>
      <span class="soft"> ${check.ServiceID ? `of ${check.ServiceID}` : "of the node"}${
        check.Type ? ` · ${check.Type}` : ""
      }</span>
      ${check.Notes && html`<div class="soft">${check.Notes}</div>`}
      ${check.Output && html`<pre class=${`output ${check.Status}`}>${check.Output.trim()}</pre>`}</div></li>`,
  )}</ul>`;
}
