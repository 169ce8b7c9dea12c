// Which services call this one, and which it calls.
import { html, useState } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { Filters, byText, matches } from "../../list.js";
import { useLive } from "../../data/live.js";
import { Graph, Legend } from "./graph.js";
import { TargetHealth, useTargetHealth } from "./target_health.js";
import { Empty, Loaded } from "../../parts.js";
import { address, serviceAddress, useRoute } from "../../router.js";
import { idOf } from "./intentions.js";
import { inDatacenter, keyOf, linked, onlyElsewhere, placeOf, registered, upstreamsOf } from "./neighbours.js";

const SHOWN = 8; // neighbours on each side, at first
const STEP = 50;
const LEGEND = [
  ["open", "allowed"],
  ["partial", "allowed for some requests"],
  ["denied", "denied by intentions"],
  ["failing", "no healthy instance"],
  ["unknown", "not known"],
];
const SIDES = [
  { title: "Downstreams", column: 0 },
  { title: "Upstreams", column: 2 },
];

const DESTINATION = { unknown: "It is an address outside the catalog." };
const ROUTED = { kind: "unknown", label: "routed" };
const byName = byText((service) => service.Name);

// health: of the destination.
function edgeOf({ Intention: intention, isOutside }, health) {
  const partial = intention?.HasPermissions;
  if (health.routed && !health.all) return ROUTED; // the intentions of the targets count
  if (intention && !intention.Allowed && !partial) return { kind: "denied", label: "denied" };
  if (health.routed) return ROUTED;
  if (health.usable === 0) return { kind: "failing", label: partial ? "failing, partly allowed" : "failing" };
  if (isOutside) return { kind: "open", label: "linked", quiet: true }; // intentions name the services, not their gateway
  if (!intention) return { kind: "unknown", label: "unknown" };
  return partial ? { kind: "partial", label: "partly allowed" } : { kind: "open", label: "allowed", quiet: true };
}

function urgencyOf({ Intention: intention, ChecksCritical, ChecksWarning }) {
  if (intention && !intention.Allowed && !intention.HasPermissions) return 3;
  return ChecksCritical || !intention ? 2 : ChecksWarning || intention.HasPermissions ? 1 : 0;
}

const targetOf = ({ Name, Datacenter, Peer, Kind, isOutside }) => ({
  service: Name,
  dc: Datacenter,
  peer: Peer,
  withoutProxy: Boolean(Kind || isOutside),
  mayBeRouted: !Peer && !Kind && !isOutside,
});

// A link to the intention that decides. If that is a wildcard or the default policy, to all of the destination.
function Reason({ dc, intention, source, destination }) {
  const to = intention.HasExact
    ? address(dc, "intentions", idOf({ SourceName: source, DestinationName: destination }))
    : address(dc, "services", destination, "intentions");
  const text = intention.HasExact ? "Intention" : "Intentions";
  return html`<a href=${to} aria-label=${`${text} from ${source} to ${destination}`}>${text}</a>`;
}

function Neighbour({ dc, service, health, ends, note }) {
  const { Name: name, Datacenter: itsDatacenter, Peer: peer, Intention: intention } = service;
  const place = placeOf(service, dc);
  const to = serviceAddress(peer, itsDatacenter, name, peer ? "instances" : "topology");
  return html`<div class="box-line"><span><a href=${to}><strong>${name}</strong></a> <span class="soft">${place}</span></span>
      <span class="soft box-links">${intention && html`<${Reason} dc=${dc} intention=${intention} ...${ends} />`}
        ${health.routed && html`<a href=${address(itsDatacenter, "routing-config", name)}>Routing</a>`}</span></div>
    <${TargetHealth} health=${health} />${note && html`<div class="soft">${note}</div>`}`;
}

// The boxes and edges of one side. A box takes two rows, so that the shorter side can be centred.
function sideOf({ title, column, all, shown, more, none }, { dc, name, rows, healthOf, own }) {
  const row = 1 + Math.max(rows - Math.max(shown.length, 1), 0);
  const neighbours = shown.map((service, i) => {
    const id = `${title} ${keyOf(service)}`;
    const health = service.isDestination ? DESTINATION : healthOf(keyOf(service));
    const [source, destination] = column ? [name, service.Name] : [service.Name, name];
    const ends = column ? { from: "self", to: id, labelAt: "to" } : { from: id, to: "self", labelAt: "from" };
    const elsewhere = !column && !service.TransparentProxy && onlyElsewhere(name, registered(health.upstreams), dc);
    const state = elsewhere ? { kind: "standby", label: "not used" } : edgeOf(service, column ? health : own);
    const edge = { ...ends, ...state };
    const content = html`<${Neighbour} dc=${dc} service=${service} health=${health} ends=${{ source, destination }}
      note=${elsewhere ? `uses ${name} ${elsewhere}` : service.Kind} />`;
    return { id, name: service.Name, style: "box", content, edge, row: row + 2 * i, span: 2 };
  });
  const hidden = all.length - shown.length;
  const button = html`<button onClick=${more}>Show ${Math.min(hidden, STEP)} more of ${hidden.toLocaleString("en")}</button>`;
  const heading = html`<h2>${title} <span class="soft">${all.length > 0 && all.length.toLocaleString("en")}</span></h2>`;
  return [
    { id: title, style: "graph-title", content: heading, row: 0 },
    ...neighbours,
    !all.length && { id: `${title} none`, style: "box none", content: none, row, span: 2 },
    hidden > 0 && { id: `${title} more`, content: button, row: row + 2 * shown.length },
  ]
    .filter(Boolean)
    .map((box) => ({ ...box, column, depth: 1 }));
}

// links: the services of a gateway.
function Picture({ dc, name, kind, topology, links, filtered, instances }) {
  const { query } = useRoute();
  const [counts, setCounts] = useState([SHOWN, SHOWN]);
  const own = useTargetHealth({ self: targetOf({ Name: name, Datacenter: dc, Kind: kind }) }, instances)("self");
  const named = [...registered(own.upstreams), ...linked(links)];
  const lists = [inDatacenter(topology.Downstreams, dc), upstreamsOf(topology, named, dc)];
  const sides = SIDES.map((side, i) => {
    const all = lists[i]
      .filter((service) => matches(query.filter, service.Name))
      .sort((a, b) => urgencyOf(b) - urgencyOf(a) || byName(a, b));
    const none = lists[i].length ? "None matches." : filtered ? "None that you may read." : "None is known.";
    return {
      ...side,
      all,
      none,
      shown: all.slice(0, counts[i]),
      more: () => setCounts(counts.with(i, counts[i] + STEP)),
    };
  });
  const shown = [...sides[1].shown, ...sides[0].shown];
  const healthOf = useTargetHealth(Object.fromEntries(shown.map((service) => [keyOf(service), targetOf(service)])));
  const rows = Math.min(Math.max(1, ...sides.map((side) => side.shown.length)), SHOWN);
  const [left, right] = sides.map((side) => sideOf(side, { dc, name, rows, healthOf, own }));
  const facts = [
    kind,
    kind !== "terminating-gateway" && topology.Protocol,
    topology.TransparentProxy && "transparent proxy",
  ].filter(Boolean);
  const content = html`<strong>${name}</strong><${TargetHealth} health=${own} optional=${!lists[0].length} />
    <div class="soft">${facts.join(" · ")}</div>`;
  const self = { id: "self", name, style: "box self", content, column: 1, row: 1, span: 2 * rows };
  const boxes = [...left, self, ...right];
  const arrange = () => ({ boxes, edges: boxes.map((box) => box.edge).filter(Boolean) });
  const searchable = query.filter || lists.some((list) => list.length > SHOWN);
  return html`${searchable && html`<${Filters} placeholder="Name of a service" />`}
    ${filtered && html`<p class="soft below">Services that your token may not read are left out.</p>`}
    <div class="canvas"><${Graph} label=${`Topology of ${name}`} columns=${3} gap=${164} arrange=${arrange} />
      <${Legend} entries=${LEGEND} /></div>`;
}

function Neighbours({ dc, name, kind, instances }) {
  const asked = kind === "ingress-gateway" || kind === "api-gateway" ? kind : "";
  const result = useLive(url`/v1/internal/ui/service-topology/${name}?dc=${dc}&kind=${asked}`);
  const hasLinks = kind === "ingress-gateway" || kind === "terminating-gateway";
  const links = useLive(hasLinks && url`/v1/catalog/gateway-services/${name}?dc=${dc}`, { polls: true });
  if (result.error?.message.includes("not an APIGateway"))
    return html`<${Empty} title="No routes">This gateway needs an api-gateway config entry of its name.<//>`;
  const picture = (topology) => html`<${Picture} dc=${dc} name=${name} kind=${kind} topology=${topology || {}}
    instances=${instances} links=${links.data} filtered=${result.filtered || links.filtered} />`;
  return html`<${Loaded} of=${hasLinks ? [result, links] : result} what="The topology">${picture}<//>`;
}

export const Topology = ({ dc, name, kind, instances }) =>
  kind === "mesh-gateway"
    ? html`<${Empty} title="No topology">A mesh gateway carries the connections of all services to other datacenters and
      ${" "}peers.<//>`
    : html`<${Neighbours} dc=${dc} name=${name} kind=${kind} instances=${instances} />`;
