// All datacenters, and the links between them.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { findingsOfLinks, useDiagnosis } from "../../data/diagnosis.js";
import { useLive } from "../../data/live.js";
import { options } from "../../options.js";
import { Heading, Loaded, plural } from "../../parts.js";
import { address } from "../../router.js";
import { Ago, Elapsed, briefly, dateOf } from "../../time.js";
import { AddAgent } from "./add_agent.js";
import { Current, DialsOut, Sign, Table, isDenied } from "./cluster_parts.js";
import { Findings } from "./findings.js";

const OWN_SECONDS = 5;
const OTHERS_SECONDS = 15;
const ASKED_MAX = 12; // datacenters that are asked for their own links: each of them probes all others
const COLUMNS = [["Datacenter"], ["State"], ["Servers", "wide"], ["Replication"]];
// [sign, words]
const STATES = {
  ok: ["passing", "responds"],
  "no-leader": ["critical", "has no leader"],
  unreachable: ["critical", "does not respond"],
};

const stateOf = (link) => STATES[link?.State] || ["unknown", "not known"];
const useLinks = (dc, every) => useLive(dc && url`/v1/txconsul/datacenters?dc=${dc}`, { polls: true, every });
const namesOtherPrimary = (link, view) => Boolean(link.Primary) && link.Primary !== view.Primary;
const isUnwell = (link, view) =>
  stateOf(link)[0] === "critical" ||
  link.AliveServers < link.Servers ||
  link.Replication?.State === "failing" ||
  namesOtherPrimary(link, view);

const Signed = ({ status, note, children }) =>
  html`<span class="signed"><${Sign} status=${status} /><span>${children}</span></span>
    ${note && html`<div class="soft under">${note}</div>`}`;

function Replication({ link, view }) {
  const { State: state, Error: error, Since: since, LastSuccess: success } = link.Replication || {};
  if (namesOtherPrimary(link, view))
    return html`<${Signed} status="critical" note=${`${view.Datacenter} has ${view.Primary}`}>its primary is ${link.Primary}<//>`;
  if (state === "none") return html`<span class="soft">${link.IsPrimary ? "is the source" : "not used"}</span>`;
  if (state === "failing")
    return html`<${Signed} status="critical" note=${error}>fails${dateOf(since) && html` for <${Elapsed} time=${since} />`}<//>`;
  if (state !== "ok") return html`<${Signed} status="unknown" note=${error !== link.Error && error}>not known<//>`;
  return html`<${Signed} status="passing" note=${dateOf(success) && html`last <${Ago} time=${success} />`}>works<//>`;
}

function Datacenter({ link, view }) {
  const [status, words] = stateOf(link);
  const servers = `${link.AliveServers} of ${link.Servers} alive`;
  return html`<tr><th scope="row"><a href=${address(link.Name, "overview")}><strong>${link.Name}</strong></a>
      ${link.IsPrimary && html` <span class="tag yours">primary</span>`}
      ${link.DialsOut && html`<${DialsOut} />`}<div class="soft narrow">${servers}</div></th>
    <td><${Signed} status=${status} note=${link.Error}>${words}<//></td>
    <td class="wide"><${Signed} status=${!link.AliveServers ? "critical" : link.AliveServers < link.Servers ? "warning" : "passing"}>
      ${servers}<//></td>
    <td><${Replication} link=${link} view=${view} /></td></tr>`;
}

function Link({ name, link }) {
  const [status, words] = stateOf(link);
  const isTimed = link?.State === "ok" && link.RoundTrip > 0;
  return html`<td title=${link?.Error}><span class="narrow">to ${name}</span><${Signed} status=${link ? status : "warning"}>
    ${!link ? "not joined" : isTimed ? briefly(link.RoundTrip / 1e6) : words}<//></td>`;
}

// Why the links of a datacenter are not shown.
function whyUnknown(result) {
  if (isDenied(result)) return "Not known: your token lacks operator:read there.";
  if (result.error) return `Not known: ${result.error.message}`;
  if (result.data) return "Not known: no server there can respond.";
  return result.data === null ? "Not known: its servers run Consul." : "Asking…";
}

// The links from one datacenter, as its own servers see them.
function LinksFrom({ source, names, notAsked }) {
  const result = useLinks(!notAsked && source.Name, source.Local ? OWN_SECONDS : OTHERS_SECONDS);
  const cell = (name) =>
    name === source.Name
      ? html`<td class="soft wide">–</td>`
      : html`<${Link} name=${name} link=${result.data.Datacenters.find((link) => link.Name === name)} />`;
  return html`<tr><th scope="row"><span class="soft">from</span> <strong>${source.Name}</strong></th>
    ${
      result.data && !result.data.Limited
        ? html`<${Current} of=${result}>${names.map(cell)}<//>`
        : html`<td class="soft reason" colspan=${names.length}>${notAsked || whyUnknown(result)}</td>`
    }</tr>`;
}

function Links({ view }) {
  const names = view.Datacenters.map((link) => link.Name);
  const notAsked = (link, position) =>
    link.State === "unreachable" && !link.Local
      ? `Not known: ${view.Datacenter} cannot ask it.`
      : position >= ASKED_MAX && html`<a href=${address(link.Name, "datacenters")}>Show its links</a>`;
  return html`<section><h2>Links <span class="soft">the time of a request and its response</span></h2>
    <div class="list grid links" role="region" aria-label="Links" tabindex="0"><table>
      <thead><tr><td></td>${names.map((name) => html`<th scope="col">to ${name}</th>`)}</tr></thead>
      <tbody>${view.Datacenters.map(
        (link, i) =>
          html`<${LinksFrom} key=${link.Name} source=${link} names=${names} notAsked=${notAsked(link, i)} />`,
      )}</tbody></table></div></section>`;
}

const HowToJoin = () =>
  options.secured
    ? "To add one, create an invitation for its first server with “Add an agent”."
    : html`Servers join one with <code>retry_join_wan</code>.`;

function View({ dc, view }) {
  const findings = findingsOfLinks(useDiagnosis(dc, { every: OWN_SECONDS }).data);
  const links = view.Datacenters.toSorted((a, b) => isUnwell(b, view) - isUnwell(a, view));
  return html`<${Table} columns=${COLUMNS} kind="datacenters">
      ${links.map((link) => html`<${Datacenter} key=${link.Name} link=${link} view=${view} />`)}<//>
    ${
      links.length > 1
        ? html`<${Links} view=${view} />`
        : links[0]?.State === "unreachable"
          ? html`<p class="soft below">Other datacenters are not known while no server responds.</p>`
          : html`<p class="soft below">No other datacenter has joined. <${HowToJoin} /></p>`
    }
    ${findings.length > 0 && html`<section><h2>Findings</h2><${Findings} dc=${dc} findings=${findings} /></section>`}`;
}

// The names need no permission, and Consul's servers know them too.
function Names() {
  const names = useLive("/v1/catalog/datacenters").data || [];
  return (
    names.length > 0 &&
    html`<section><ul class="list">${names.map(
      (name) => html`<li><a class="row" href=${address(name, "overview")}><strong>${name}</strong></a></li>`,
    )}</ul></section>`
  );
}

function noteOf({ data: view, stale }) {
  if (!view || view.Limited) return "";
  const count = view.Datacenters.filter((link) => isUnwell(link, view)).length;
  const all = plural(view.Datacenters.length, "datacenter");
  const text = count ? `${count} of ${all} ${count === 1 ? "needs" : "need"} attention` : all;
  return `${text}, as seen from ${view.Datacenter}${stale ? " (may be outdated)" : ""}`;
}

const OnlyNames = ({ dc, view }) =>
  html`<p class="note warning">The state of the datacenters is not known: ${
    view ? `no server of ${dc} can respond or check your token` : `the servers of ${dc} run Consul`
  }.</p>`;

// Without the div, Preact puts the names above the heading when they appear just as the part before them is replaced.
export function Datacenters({ dc }) {
  const result = useLinks(dc, OWN_SECONDS);
  const lacksState = result.data === null || result.data?.Limited || result.error;
  return html`<${Heading} title="Datacenters" note=${noteOf(result)}><${AddAgent} dc=${dc} role="datacenter" /><//>
    <div><${Current} of=${result}><${Loaded} of=${result} what="The state of the datacenters">${(view) =>
      html`<${lacksState ? OnlyNames : View} dc=${dc} view=${view} />`}<//><//></div>
    ${lacksState && html`<${Names} />`}`;
}
