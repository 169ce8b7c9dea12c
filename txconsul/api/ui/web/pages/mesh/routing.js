// How requests to a service are routed: its compiled discovery chain, as a graph.
import { html, useContext } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { columnsOf, graphOf } from "./chain.js";
import { Conditions, Value } from "./conditions.js";
import { edgeOf, wayTo } from "./edge_state.js";
import { Graph, Legend } from "./graph.js";
import { outlineOf, rowsOf } from "./layout.js";
import { placeOf } from "./neighbours.js";
import { TargetHealth, useTargetHealth } from "./target_health.js";
import { Heading, IsLastKnown, Loaded, plural } from "../../parts.js";
import { address, serviceAddress } from "../../router.js";
import { loadStyles } from "../../styles.js";

await loadStyles("mesh");

const LEGEND = [
  ["open", "requests"],
  ["standby", "not used, or failover"],
  ["partial", "requests fail over"],
  ["failing", "requests fail"],
  ["unknown", "not known now"],
];

const nameOfTarget = (target, dc) =>
  [target.Service, target.ServiceSubset && `subset ${target.ServiceSubset}`, placeOf(target, dc)]
    .filter(Boolean)
    .join(" ");

const Details = ({ details }) => details.filter(Boolean).map((detail) => html`<div class="soft">${detail}</div>`);

// The small line above a box: what it is, as a link to its config entry if it has one.
const Kind = ({ dc, text, kind, name }) =>
  html`<div class="box-kind">${name ? html`<a href=${address(dc, "config", kind, name)}>${text}</a>` : text}</div>`;

function headerChanges(what, { Add, Set: set, Remove } = {}) {
  const pairs = (verb, headers) =>
    Object.entries(headers || {}).map(
      ([name, value]) => html`${verb} ${what} header <${Value} text=${`${name}: ${value}`} />`,
    );
  const removed = (Remove || []).map((name) => html`removes ${what} header <${Value} text=${name} />`);
  return [...pairs("adds", Add), ...pairs("sets", set), ...removed];
}

const bothHeaders = (to) => [
  ...headerChanges("request", to.RequestHeaders),
  ...headerChanges("response", to.ResponseHeaders),
];

function Route({ dc, chain, step: { number, route, isDefault, takenBy } }) {
  const to = route.Destination || {};
  const retried = [
    to.RetryOnConnectFailure && "connect-failure",
    ...(to.RetryOn || []),
    ...(to.RetryOnStatusCodes || []),
  ];
  const reasons = retried.filter(Boolean).join(", ");
  const details = [
    takenBy && `never reached: route ${takenBy} gets these requests`,
    to.PrefixRewrite && html`rewrites the prefix to <${Value} text=${to.PrefixRewrite} />`,
    to.RequestTimeout && `request timeout ${to.RequestTimeout}`,
    to.IdleTimeout && `idle timeout ${to.IdleTimeout}`,
    (to.NumRetries || reasons) && `${plural(to.NumRetries || 1, "retry", "retries")}${reasons && ` on ${reasons}`}`,
    ...bothHeaders(to),
  ];
  return html`<${Kind} dc=${dc} text=${`Route ${number}`} kind="service-router" name=${chain.ServiceName} />
    ${isDefault ? "All other requests" : html`<${Conditions} http=${route.Match?.HTTP} />`}
    <${Details} details=${details} />`;
}

function Splitter({ dc, chain, step: { node, service } }) {
  const share = ({ Weight: weight = 0, NextNode: next, Definition: split = {} }) => {
    const target = chain.Targets[chain.Nodes[next].Resolver.Target];
    return html`<div class="share"><span>${weight}% <span class="soft">${nameOfTarget(target, dc)}</span></span>
      <i style=${{ width: `${weight}%` }}></i></div><${Details} details=${bothHeaders(split)} />`;
  };
  return html`<${Kind} dc=${dc} text="Splitter" kind="service-splitter" name=${service} />
    <strong>${service}</strong>${(node.Splits || []).map(share)}`;
}

function Target({ dc, chain, step, health, redirects }) {
  const target = chain.Targets[step.target];
  const { Service: name, ServiceSubset: subset, Subset: rule = {} } = target;
  const resolver = step.node?.Resolver;
  const details = [
    ...redirects.map(
      (from) => html`redirected from <a href=${address(dc, "config", "service-resolver", from)}>${from}</a>`,
    ),
    rule.Filter && html`<${Value} text=${rule.Filter} />`,
    rule.OnlyPassing && "only passing instances",
    target.External && `outside the mesh, as ${target.SNI}`,
    target.MeshGateway?.Mode &&
      target.MeshGateway.Mode !== "none" &&
      placeOf(target, dc) &&
      `through the ${target.MeshGateway.Mode} mesh gateway`,
    step.node?.LoadBalancer?.Policy && `balanced by ${step.node.LoadBalancer.Policy}`,
    resolver?.ConnectTimeout && resolver.ConnectTimeout !== "5s" && `connect timeout ${resolver.ConnectTimeout}`,
    resolver?.RequestTimeout && `request timeout ${resolver.RequestTimeout / 1e9}s`,
  ];
  return html`<${Kind} dc=${dc} text=${resolver ? "Resolver" : `Failover ${step.number}`} kind="service-resolver"
      name=${resolver && !resolver.Default && name} />
    <a href=${serviceAddress(target.Peer, target.Datacenter || dc, name, "instances")}><strong>${name}</strong></a>
    ${subset && html` <span class="tag">subset ${subset}</span>`} <span class="soft box-place">${placeOf(target, dc)}</span>
    <${TargetHealth} health=${health} optional=${chain.Default} /><${Details} details=${details} />`;
}

const Start = ({ chain }) => html`<${Kind} text="All requests to" /><strong>${chain.ServiceName}</strong>`;
const CONTENTS = { start: Start, route: Route, splitter: Splitter, resolver: Target, failover: Target };

function Picture({ dc, chain, instances }) {
  const { roots, steps, edges: plain } = graphOf(chain);
  const targetOf = ({
    Service: service,
    Datacenter,
    Peer: peer,
    Subset: subset,
    External: withoutProxy,
    MeshGateway,
  }) => ({
    withoutProxy,
    service,
    dc: Datacenter || dc,
    peer,
    filter: subset?.Filter,
    onlyPassing: subset?.OnlyPassing,
    gatewayMode: MeshGateway?.Mode,
  });
  const targets = Object.fromEntries(Object.entries(chain.Targets).map(([id, target]) => [id, targetOf(target)]));
  const healthOf = useTargetHealth(dc, targets, instances);
  const splitter = { health: { usable: Infinity, isOld: useContext(IsLastKnown) } }; // it passes all requests on
  const edges = plain.map((edge) => {
    const { inTurn, number } = steps.get(edge.to);
    const way = inTurn ? wayTo(number, inTurn.map(healthOf)) : splitter;
    const share = chain.Default && way.health.all === 0 ? "outside" : edge.share;
    const { kind, label, quiet } = edgeOf({ ...way, share, verdict: "routed" });
    const words = [edge.weight !== undefined && `${edge.weight}%`, edge.redirected && "redirect", !quiet && label];
    return { ...edge, kind, label: words.filter(Boolean).join(", "), quiet: share === "unreached" }; // its route says so
  });
  const boxOf = (id) => {
    const step = steps.get(id);
    const redirects = [...new Set(edges.filter((edge) => edge.to === id).map((edge) => edge.redirected))];
    const content = html`<${CONTENTS[step.type]} dc=${dc} chain=${chain} step=${step} health=${step.target && healthOf(step.target)}
      redirects=${redirects.filter((from) => typeof from === "string")} />`;
    const name = step.target ? nameOfTarget(chain.Targets[step.target], dc) : `the splitter of ${step.service}`;
    const column = columns.indexOf(step.type);
    const next = steps.get(edges.find((edge) => edge.from === id)?.to);
    const width = step.type === "route" ? columns.indexOf(next.type) - column : 1; // it fills the columns that it skips
    return { id, name, style: "box", content, column, width };
  };
  const columns = columnsOf(steps);
  const arrange = (narrow) => {
    if (!narrow) return { boxes: [...rowsOf(roots, edges)].map(([id, place]) => ({ ...boxOf(id), ...place })), edges };
    const boxes = outlineOf(roots, edges).map(({ id, path, depth, edge }) => ({ ...boxOf(id), id: path, depth, edge }));
    return { boxes, edges: boxes.map((box) => box.edge).filter(Boolean) };
  };
  const note = chain.Default
    ? "No router, splitter or resolver applies."
    : roots.length > 1 && "The first route that fits a request counts.";
  return html`<p class="soft graph-note">Protocol <strong>${chain.Protocol}</strong>. ${note}
      ${" "}<a href=${address(dc, "config") + url`?filter=${chain.ServiceName}`}>Config entries</a></p>
    <div class="canvas"><${Graph} label=${`Routing of ${chain.ServiceName}`} columns=${columns.length} gap=${92}
      arrange=${arrange} /><${Legend} entries=${LEGEND} /></div>`;
}

export function Routing({ dc, name, instances }) {
  const result = useLive(url`/v1/discovery-chain/${name}?dc=${dc}`);
  return html`<${Loaded} of=${result} what="The routing">${(found) =>
    found
      ? html`<${IsLastKnown.Provider} value=${Boolean(result.stale)}>
          <${Picture} dc=${dc} chain=${found.Chain} instances=${instances} /><//>`
      : html`<p>The routing of ${name} is not known.</p>`}<//>`;
}

// The page of its own, which a name without instances needs.
export const RoutingConfig = ({ dc, name }) => html`<${Heading} title=${name} note="Routing"
    trail=${[["Services", address(dc, "services")]]}>
    <a class="button" href=${address(dc, "services", name, "instances")}>Show the service</a><//>
  <${Routing} dc=${dc} name=${name} />`;
