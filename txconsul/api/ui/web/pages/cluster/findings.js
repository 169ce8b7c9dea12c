// The doctor's findings: what is wrong, where and since when, what follows from it, and what to do.
import { html } from "../../vendor/preact-htm.js";
import { Command } from "../../copy.js";
import { useGoneNodes } from "../../data/registered.js";
import { plural } from "../../parts.js";
import { address } from "../../router.js";
import { Ago, Elapsed, dateOf } from "../../time.js";
import { Sign, serversAddress } from "./cluster_parts.js";

// These follow from settings and dates, not from a failure. Nobody asks when they began.
const WITHOUT_START = [
  "expiring-certificate",
  "few-zones",
  "ignored-mesh-setting",
  "server-without-zone",
  "two-voters",
  "unimplemented-feature",
  "wan-without-tls",
];
const NAMES_MAX = 8; // of the nodes or datacenters of a finding
const OPEN_MAX = 3; // more consequences are shown on request

// The address of the page with the details, or null. isGone: of useGoneNodes.
function detailsOf(dc, { Area: area, Subject: subject, Job: job, Problem: problem, Datacenters: datacenters }, isGone) {
  if (datacenters?.length || area === "replication") return address(dc, "datacenters");
  if (problem === "flapping-check") return address(dc, "services");
  if (problem === "rate-limited") return address(dc, "config");
  if (area === "servers") return serversAddress(dc);
  if (job === "peering") return subject ? address(dc, "peers", subject) : address(dc, "peers");
  if (area === "nodes") return subject && !isGone(subject) ? address(dc, "nodes", subject) : address(dc, "members");
  return area === "mesh" ? address(dc, "config") : null;
}

// A cause is a whole sentence, which may begin with the title.
function causeOf({ Title: title, Cause: cause }) {
  const rest = title && cause.startsWith(title) ? cause.slice(title.length) : "";
  const [, preposition] = rest.match(/^,? a(t .*|s tried .*)/s) || [];
  if (preposition) return `A${preposition}`;
  return /^[:.,] /.test(rest) ? rest.slice(2) : cause;
}

// The commands are part of the action's text. One at its end is shown only once, in its box.
function Remedy({ action, commands }) {
  const last = commands.find((command) => action.endsWith(command));
  return html`<p class="remedy"><b>What to do</b> ${last ? action.slice(0, -last.length) : action}</p>
    ${commands.map((command) => html`<${Command} text=${command} />`)}`;
}

function Start({ finding }) {
  if (!dateOf(finding.Since)) return WITHOUT_START.includes(finding.Problem) ? "" : "start not known";
  return finding.BeganEarlier
    ? html`first seen <${Ago} time=${finding.Since} />`
    : html`for <${Elapsed} time=${finding.Since} />`;
}

// Links to the machines at fault.
function Places({ dc, finding, isGone }) {
  const places = [
    ...(finding.Nodes || []).map((name) => [name, isGone(name) ? null : address(dc, "nodes", name)]),
    ...(finding.Datacenters || []).map((name) => [name, address(name, "overview")]),
  ];
  const more = places.length - NAMES_MAX;
  return (
    places.length > 0 &&
    html`<div class="places">${places.slice(0, NAMES_MAX).map(([name, to]) => html`<${to ? "a" : "span"} class="tag" href=${to}>${name}<//>`)}
      ${more > 0 && html`<span class="soft">and more</span>`}</div>`
  );
}

const Consequence = ({ finding }) => html`<li data-problem=${finding.Problem}>
  <div class="line"><strong>${finding.Title || finding.Problem}</strong>
    ${dateOf(finding.Since) && html`<span class="since"><${Start} finding=${finding} /></span>`}</div>
  <p class="soft">${causeOf(finding)}</p></li>`;

const Consequences = ({ findings }) =>
  findings?.length > 0 &&
  html`<details class="consequences" open=${findings.length <= OPEN_MAX}>
    <summary>${plural(findings.length, "consequence")}</summary>
    <ul>${findings.map((finding) => html`<${Consequence} finding=${finding} />`)}</ul></details>`;

function Finding({ dc, finding, isGone }) {
  const to = detailsOf(dc, finding, isGone);
  const title = finding.Title || finding.Problem;
  return html`<li class=${`finding ${finding.Severity}`} data-problem=${finding.Problem} data-area=${finding.Area}>
    <${Sign} status=${finding.Severity} />
    <div><div class="line"><h3>${to && to !== location.pathname ? html`<a href=${to}>${title}</a>` : title}</h3>
        <span class="since"><${Start} finding=${finding} /></span></div>
      <p>${causeOf(finding)}</p><${Places} dc=${dc} finding=${finding} isGone=${isGone} />
      <${Remedy} action=${finding.Action} commands=${finding.Commands || []} />
      <${Consequences} findings=${finding.Consequences} /></div></li>`;
}

const linkedNodes = (finding) => [
  ...(finding.Nodes || []).slice(0, NAMES_MAX),
  ...(finding.Area === "nodes" && finding.Subject ? [finding.Subject] : []),
];

export function Findings({ dc, findings }) {
  const isGone = useGoneNodes(dc, findings.flatMap(linkedNodes));
  return html`<ul class="list findings">${findings.map((finding) => html`<${Finding} key=${`${finding.Problem} ${finding.Subject} ${finding.Job}`} dc=${dc} finding=${finding} isGone=${isGone} />`)}</ul>`;
}
