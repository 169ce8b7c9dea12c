// Which services call this one, and which it calls.
import { html, useState } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { Filters } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Graph, Legend } from "./graph.js";
import { TargetHealth, useTargetHealth } from "./target_health.js";
import { Empty, IsLastKnown, Loaded } from "../../parts.js";
import { address, serviceAddress, useRoute } from "../../router.js";
import { idOf, sourceOf } from "./intentions.js";
import { useTargets } from "./calls.js";
import { bound, inDatacenter, linked, placeOf, sameName, upstreamsOf } from "./neighbours.js";
import { listed, useSeenCallers, useSeenUpstreams } from "./observed.js";
import { mayBeInCatalog, targetOf, useDownstreams, useUpstreams } from "./sides.js";

const SHOWN = 8; // neighbours on each side, at first
const STEP = 50;
const LEGEND = [
  ["open", "allowed"],
  ["partial", "partly allowed, or fails over"],
  ["denied", "denied by intentions"],
  ["failing", "requests fail"],
  ["standby", "not used, or failover"],
  ["unknown", "not known now"],
];
const SIDES = [
  { title: "Downstreams", column: 0 },
  { title: "Upstreams", column: 2 },
];

// A link to the intention that decides. If that is a wildcard or the default policy, to all of the destination.
function Reason({ dc, decision, peer, source, destination }) {
  const to = decision.HasExact
    ? address(dc, "intentions", idOf({ SourcePeer: peer, SourceName: source, DestinationName: destination }))
    : address(dc, "services", destination, "intentions");
  const text = decision.HasExact ? "Intention" : "Intentions";
  return html`<a href=${to} aria-label=${`${text} from ${sourceOf(source, peer)} to ${destination}`}>${text}</a>`;
}

function Neighbour({ dc, service, health, routed, notes, ends }) {
  const { Name: name, Datacenter: itsDatacenter, Peer: peer, ServiceSubset: subset, decision } = service;
  const query = service.isQuery ? name : service.query?.name;
  const to = serviceAddress(peer, itsDatacenter, name, peer ? "instances" : "topology");
  const routing = (called) =>
    html`<a href=${address(dc, "routing-config", called)} aria-label=${`Routing of ${called}`}>Routing</a>`;
  const title = html`<strong>${name}</strong>`;
  const hasPage = !service.isUndeclared || mayBeInCatalog(service);
  return html`<div class="box-line"><span>${hasPage ? html`<a href=${to}>${title}</a>` : title}
        ${subset && html` <span class="tag">subset ${subset}</span>`}
        ${query && html` <span class="tag">query ${query}</span>`} <span class="soft">${placeOf(service, dc)}</span>
        ${service.isUndeclared && html` <span class="tag" title="Known only from its recorded calls">observed</span>`}</span>
      <span class="soft box-links">${decision && html`<${Reason} dc=${dc} decision=${decision} ...${ends} />`}
        ${[...new Set(routed.map((called) => called.Name))].map(routing)}</span></div>
    ${health && html`<${TargetHealth} health=${health} />`}${notes.map((note) => html`<div class="soft">${note}</div>`)}`;
}

// The boxes and edges of one side. A box takes two rows, so that the shorter side can be centred.
function sideOf({ title, column, count, shown, hidden, more, none }, { dc, name, rows }) {
  const row = 1 + Math.max(rows - Math.max(shown.length, 1), 0);
  const neighbours = shown.map(({ edge, ...neighbour }, i) => {
    const id = `${title} ${i}`;
    const other = neighbour.service.Name;
    const [source, destination] = column ? [name, other] : [other, name];
    const ends = column ? { from: "self", to: id, labelAt: "to" } : { from: id, to: "self", labelAt: "from" };
    const peer = column ? "" : neighbour.service.Peer;
    const content = html`<${Neighbour} dc=${dc} ...${neighbour} ends=${{ peer, source, destination }} />`;
    return { id, name: other, style: "box", content, edge: { ...ends, ...edge }, row: row + 2 * i, span: 2 };
  });
  const button = html`<button onClick=${more}>Show ${Math.min(hidden, STEP)} more of ${hidden.toLocaleString("en")}</button>`;
  const heading = html`<h2>${title} <span class="soft">${count > 0 && count.toLocaleString("en")}</span></h2>`;
  return [
    { id: title, style: "graph-title", content: heading, row: 0 },
    ...neighbours,
    !count && { id: `${title} none`, style: "box none", content: none, row, span: 2 },
    hidden > 0 && { id: `${title} more`, content: button, row: row + 2 * shown.length },
  ]
    .filter(Boolean)
    .map((box) => ({ ...box, column, depth: 1 }));
}

// links: the services of a gateway.
// The text of a side without neighbours. total: their number without the filter. seen: the recorded calls of that side.
function whyEmpty(total, seen, filtered) {
  if (seen.isLoading) return "Looking for calls…";
  if (total) return "None matches.";
  if (filtered) return "None that you may read.";
  return seen.unread?.length ? "Not known now." : "None is known.";
}

function Picture({ dc, name, kind, topology, links, filtered, instances }) {
  const { query } = useRoute();
  const [limits, setLimits] = useState([SHOWN, SHOWN]);
  const itself = { Name: name, Datacenter: dc, Kind: kind };
  const own = useTargetHealth(dc, { self: targetOf(itself) }, instances)("self");
  const isRoutedAway = useTargets(dc, [itself])(itself)?.every((target) => !sameName(target.Name, name));
  const lists = [inDatacenter(topology.Downstreams, dc), upstreamsOf(topology, own.proxies, links, dc)];
  const about = { dc, name, kind, filter: query.filter, instances, own, decided: topology.Upstreams || [] };
  const callers = useSeenCallers(dc, kind ? "" : name);
  const called = useSeenUpstreams(dc, kind === "terminating-gateway" ? "" : name);
  const found = [useDownstreams(about, lists[0], callers, limits[0]), useUpstreams(about, lists[1], called, limits[1])];
  const sides = SIDES.map((side, i) => ({
    ...side,
    ...found[i],
    hidden: found[i].count - limits[i],
    none: whyEmpty(found[i].total, [callers, called][i], filtered),
    more: () => setLimits(limits.with(i, limits[i] + STEP)),
  }));
  const rows = Math.min(Math.max(1, ...sides.map((side) => side.shown.length)), SHOWN);
  const [left, right] = sides.map((side) => sideOf(side, { dc, name, rows }));
  const facts = [
    kind,
    kind !== "terminating-gateway" && topology.Protocol,
    topology.TransparentProxy && "transparent proxy",
  ].filter(Boolean);
  const content = html`<strong>${name}</strong><${TargetHealth} health=${own} optional=${!found[0].total || isRoutedAway} />
    <div class="soft">${facts.join(" · ")}</div>`;
  const self = { id: "self", name, style: "box self", content, column: 1, row: 1, span: 2 * rows };
  const boxes = [...left, self, ...right];
  const arrange = () => ({ boxes, edges: boxes.map((box) => box.edge).filter(Boolean) });
  const searchable = query.filter || found.some((side) => side.total > SHOWN);
  return html`${searchable && html`<${Filters} placeholder="Name of a service" />`}
    ${filtered && html`<p class="soft below">Services that your token may not read are left out.</p>`}
    <div class="canvas"><${Graph} label=${`Topology of ${name}`} columns=${3} gap=${164} arrange=${arrange} />
      <${Legend} entries=${LEGEND} /></div>
    ${callers.gaps.length > 0 && html`<p class="soft below">Calls are not known for ${callers.gaps.join("; ")}.</p>`}
    ${called.unread.length > 0 && html`<p class="soft below">Its calls to ${listed(called.unread)} cannot be read now.</p>`}`;
}

function Neighbours({ dc, name, kind, instances }) {
  const asked = kind === "ingress-gateway" || kind === "api-gateway" ? kind : "";
  const result = useLive(url`/v1/internal/ui/service-topology/${name}?dc=${dc}&kind=${asked}`);
  const hasLinks = kind === "ingress-gateway" || kind === "terminating-gateway";
  const links = useLive(hasLinks && url`/v1/catalog/gateway-services/${name}?dc=${dc}`, { polls: true });
  const routes = useLive(kind === "api-gateway" && url`/v1/config/bound-api-gateway/${name}?dc=${dc}`);
  if (result.error?.message.includes("not an APIGateway"))
    return html`<${Empty} title="No routes">This gateway needs an api-gateway config entry of its name.<//>`;
  const picture = (topology) => html`<${IsLastKnown.Provider} value=${Boolean(result.stale)}>
    <${Picture} dc=${dc} name=${name} kind=${kind} topology=${topology || {}} instances=${instances}
      links=${[...linked(links.data), ...bound(routes.data)]} filtered=${result.filtered || links.filtered} /><//>`;
  return html`<${Loaded} of=${hasLinks ? [result, links] : result} what="The topology">${picture}<//>`;
}

export const Topology = ({ dc, name, kind, instances }) =>
  kind === "mesh-gateway"
    ? html`<${Empty} title="No topology">A mesh gateway carries the connections of all services to other datacenters and
      ${" "}peers.<//>`
    : html`<${Neighbours} dc=${dc} name=${name} kind=${kind} instances=${instances} />`;
