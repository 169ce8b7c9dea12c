// Parts of the overview, and of the pages of servers, members and requests.
import { createContext, html, useContext } from "../../vendor/preact-htm.js";
import { homeDatacenter as home } from "../../options.js";
import { address } from "../../router.js";
import { loadStyles } from "../../styles.js";

await loadStyles("overview");

const MEANINGS = { passing: "healthy", unknown: "not known" };

const IsOutdated = createContext(false);

export const useIsOutdated = () => useContext(IsOutdated);

// A part of a page that shows a result of useLive. While that is old, nothing in it has the sign for "healthy".
export const Current = ({ of: result, children }) =>
  html`<${IsOutdated.Provider} value=${useIsOutdated() || isOld(result)}>${children}<//>`;

// A status as a small sign: critical, warning, maintenance, passing, left, event or unknown.
export function Sign({ status }) {
  const shown = useIsOutdated() && status === "passing" ? "unknown" : status;
  return html`<span class=${`sign ${shown}`} role="img" aria-label=${MEANINGS[shown] || shown}></span>`;
}

// Follows the name of a datacenter with the setting dial_out, or of one of its servers.
export const DialsOut = () =>
  html` <span class="tag" title="Accepts no connections from other datacenters">dials out</span>`;

export const Tiles = ({ children }) => html`<div class="tiles">${children}</div>`;

// One figure. to: the address of its details.
export const Tile = ({ title, value, unit, status, to, note }) => html`<${to ? "a" : "div"} class="tile" href=${to}>
  <span class="title">${title}${status && html`<${Sign} status=${status} />`}</span>
  <span class="figure"><b>${value}</b> ${unit}</span><span class="soft">${note}</span><//>`;

// columns: [[title, class], ...]. Those of the class "wide" are left out on a narrow screen.
export const Table = ({ columns, kind, children }) => html`<div class=${`list grid ${kind}`}><table>
  <thead><tr>${columns.map(([title, style]) => html`<th scope="col" class=${style}>${title}</th>`)}</tr></thead>
  <tbody>${children}</tbody></table></div>`;

// For a page about the agent itself, which is not in the chosen datacenter.
export const OfThisAgent = ({ dc }) =>
  dc !== home &&
  html`<p class="note warning">This page is about the agent that serves it, which is in ${home} and not in ${dc}.</p>`;

// Why an action that the agent does itself cannot be used; empty if it can.
export const onlyAtHome = (dc) => (dc === home ? "" : `Open the web UI of an agent in ${dc} to do this.`);

export const isOld = (result) => Boolean(result.stale);

export const isDenied = (result) => [401, 403].includes(result.error?.status);

export const serversAddress = (dc) => address(dc, "overview", "server-status");
