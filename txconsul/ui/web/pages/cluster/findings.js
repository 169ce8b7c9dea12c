// The doctor's findings: what is wrong, since when, and what to do.
import { html } from "../../vendor/preact-htm.js";
import { Command } from "../../copy.js";
import { address } from "../../router.js";
import { Elapsed, dateOf } from "../../time.js";
import { Sign, serversAddress } from "./cluster_parts.js";

// These follow from settings and dates, not from a failure. Nobody asks when they began.
const WITHOUT_START = ["expiring-certificate", "ignored-mesh-setting", "two-voters", "wan-without-tls"];

// The address of the page with the details, or null.
function detailsOf(dc, { Area: area, Subject: subject, Job: job }) {
  if (area === "servers") return serversAddress(dc);
  if (job === "peering") return subject ? address(dc, "peers", subject) : address(dc, "peers");
  if (area === "nodes") return subject ? address(dc, "nodes", subject) : address(dc, "members");
  return area === "mesh" ? address(dc, "config") : null;
}

// A cause is a whole sentence, which may begin with the title.
function causeOf({ Title: title, Cause: cause }) {
  const rest = title && cause.startsWith(title) ? cause.slice(title.length) : "";
  if (rest.startsWith(" at ")) return `At${rest.slice(3)}`;
  return /^[:.,] /.test(rest) ? rest.slice(2) : cause;
}

// The commands are part of the action's text. One at its end is shown only once, in its box.
function Remedy({ action, commands }) {
  const last = commands.find((command) => action.endsWith(command));
  return html`<p class="remedy"><b>What to do</b> ${last ? action.slice(0, -last.length) : action}</p>
    ${commands.map((command) => html`<${Command} text=${command} />`)}`;
}

function Finding({ dc, finding }) {
  const to = detailsOf(dc, finding);
  const title = finding.Title || finding.Problem;
  const unknown = WITHOUT_START.includes(finding.Problem) ? "" : "start not known";
  const since = dateOf(finding.Since) ? html`for <${Elapsed} time=${finding.Since} />` : unknown;
  return html`<li class=${`finding ${finding.Severity}`} data-problem=${finding.Problem} data-area=${finding.Area}>
    <${Sign} status=${finding.Severity} />
    <div><div class="line"><h3>${to && to !== location.pathname ? html`<a href=${to}>${title}</a>` : title}</h3>
        <span class="since">${since}</span></div>
      <p>${causeOf(finding)}</p>
      <${Remedy} action=${finding.Action} commands=${finding.Commands || []} /></div></li>`;
}

export const Findings = ({ dc, findings }) =>
  html`<ul class="list findings">${findings.map((finding) => html`<${Finding} dc=${dc} finding=${finding} />`)}</ul>`;
