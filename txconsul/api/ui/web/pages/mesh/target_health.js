// The health of the instances that the mesh sends requests to.
import { html, useContext } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useOutage } from "../../data/connection.js";
import { NOT_OF_CONSUL_SECONDS } from "../../data/live_query.js";
import { usePolled } from "../../data/polled.js";
import { useImports } from "../../imports.js";
import { failingByChecks, isProxy, isUnchecked, keyOf, withSidecars } from "../../instances.js";
import { IsLastKnown } from "../../parts.js";
import { isUsable, readAll } from "./health_requests.js";
import { useMeshGateways } from "./mesh_gateways.js";
import { useRelayedCalls } from "./relayed_calls.js";

const TARGETS_MAX = 40; // whose health is asked for

// A target is {service, dc, peer, filter, onlyPassing, withoutProxy, query, gatewayMode}. The filter selects a subset,
// as for a proxy. With a query, {name, dc}, its instances are those that this prepared query finds.
const pathOf = ({ service, dc, peer, filter, withoutProxy }) =>
  url`/v1/health/${withoutProxy ? "service" : "connect"}/${service}?dc=${dc}` +
  (peer ? url`&peer=${peer}` : withoutProxy ? "" : "&merge-central-config") +
  (filter ? url`&filter=${filter}` : "");

const instancesOf = (target, signal) => readAll(pathOf(target), signal);

// The result of a prepared query, as a proxy gets it; null if there is no such query.
export const executeQuery = ({ name, dc }, signal) =>
  readAll(url`/v1/query/${name}/execute?dc=${dc}&connect=true`, signal).catch((error) =>
    error.status === 404 ? null : Promise.reject(error),
  );

// A query finds only instances that get requests.
async function healthOfQuery(query, signal) {
  const found = await executeQuery(query, signal);
  const count = found?.Nodes?.length || 0;
  const problem = !found ? "There is no such query" : !count && "The query finds no healthy instance";
  return { healthy: count, all: count, usable: count, problem };
}

const notAskedUntil = new Map(); // by datacenter, if its servers do not list failing instances

// As "Instances" of /v1/txconsul/health/failing. entries: the instances of the target.
async function failingOf(target, entries, signal) {
  const { service, dc, peer, withoutProxy } = target;
  if (!peer && Date.now() > (notAskedUntil.get(dc) || 0)) {
    const path = url`/v1/txconsul/health/failing?dc=${dc}&limit=0&service=${service}`;
    const failing = await readAll(path, signal).catch((error) => (error.status === 404 ? {} : Promise.reject(error)));
    if (failing.Instances) return failing.Instances;
    notAskedUntil.set(dc, Date.now() + NOT_OF_CONSUL_SECONDS * 1000);
  }
  if (peer || withoutProxy) return failingByChecks(withSidecars(entries, []));
  const own = await instancesOf({ service, dc, withoutProxy: true }, signal);
  return failingByChecks(
    withSidecars(
      own,
      entries.filter(({ Service }) => isProxy(Service)),
    ),
  );
}

const lacksCheck = ({ Service, Checks }) => isUnchecked(Service, Checks);

// {healthy, unchecked, all}. Failing instances outside the mesh count too, as in the heading of the service, unless it
// is a subset.
async function countsOf(target, entries, signal) {
  if (!entries.length) return { healthy: 0, all: 0 };
  const failing = await failingOf(target, entries, signal);
  const keysOf = (row) => [row.ServiceID, ...(row.Sidecars || [])].map((id) => keyOf(row.Node, id));
  const listed = new Set(entries.map(({ Node, Service }) => keyOf(Node.Node, Service.ID)));
  const outside = target.filter ? [] : failing.filter((row) => !keysOf(row).some((key) => listed.has(key)));
  const unhealthy = new Set(failing.flatMap(keysOf));
  const passing = entries.filter(({ Node, Service }) => !unhealthy.has(keyOf(Node.Node, Service.ID)));
  const unchecked = passing.filter(lacksCheck).length;
  return { healthy: passing.length - unchecked, unchecked, all: listed.size + outside.length };
}

// usable: the number of instances that proxies send requests to. These may have a warning, or fail behind a sidecar that
// has no alias check. proxies: the settings of its sidecars. isNotChecked: no proxy or gateway that gets requests has a check.
async function healthOf(target, signal) {
  if (target.query) return healthOfQuery(target.query, signal);
  const getsRequests = (instance) => isUsable(instance, target.onlyPassing);
  let instances = await instancesOf(target, signal);
  const proxies = instances.filter(({ Service }) => isProxy(Service)).map(({ Service }) => Service.Proxy);
  // For a service behind a terminating gateway, the mesh has only the instances of the gateway.
  const isLinked = ({ Service }) => Service.Kind === "terminating-gateway" && !target.withoutProxy;
  const gateway = instances.length > 0 && instances.every(isLinked) && instances[0].Service.Service;
  const receivers = instances.filter(getsRequests);
  const gatewayFails = Boolean(gateway) && !receivers.length;
  if (gateway) instances = await instancesOf({ ...target, withoutProxy: true }, signal);
  const usable = gatewayFails ? 0 : instances.filter(getsRequests).length;
  return {
    ...(await countsOf(gateway ? { ...target, withoutProxy: true } : target, instances, signal)),
    usable,
    isNotChecked: usable > 0 && receivers.every(lacksCheck),
    proxies,
    withoutProxy: target.withoutProxy,
    gateway,
    problem: gatewayFails && `Its gateway ${gateway} fails`,
  };
}

// Why the instances of a peer may be old; empty if they are current. imports: of useImports.
function doubtAbout(peer, { broken, isUnknown }) {
  if (broken.includes(peer)) return `The peer ${peer} is not connected.`;
  return peer && isUnknown ? `It is not known whether the peer ${peer} is connected.` : "";
}

// targets: {ID: target}. Returns a function from an ID to the result of healthOf, which is empty while it is loading.
// It also has "unknown", the reason why the present health is not known; and "isOld" if the result is an earlier one.
// instances: those in the page's heading, as a result of useInstances. When their health changes, it asks again at once.
export function useTargetHealth(dc, targets, instances) {
  // Another datacenter may be slow to respond, so it is asked last.
  const asked = Object.values(targets)
    .slice(0, TARGETS_MAX)
    .sort((a, b) => (b.dc === dc) - (a.dc === dc));
  const resultOf = usePolled(asked, healthOf, {
    version: instances?.data?.map((instance) => instance.status).join(),
    isRemote: (target) => target.dc !== dc,
  });
  const onWholeWay = useRelayedCalls(dc, asked, useMeshGateways(dc, asked));
  const imports = useImports(
    dc,
    asked.map(({ peer }) => ({ PeerName: peer })),
  );
  const isLastKnown = useContext(IsLastKnown);
  return (id) => {
    if (!asked.includes(targets[id])) return { unknown: `Only the first ${TARGETS_MAX} are asked for.` };
    if (targets[id].peer && imports.isLoading) return {};
    const { data, error } = onWholeWay(targets[id], resultOf(targets[id]));
    const unknown = error?.message || (data && doubtAbout(targets[id].peer, imports));
    return { ...data, unknown, isOld: isLastKnown || Boolean(data && unknown) };
  };
}

// optional: nothing says that the service should have instances in the mesh.
export function TargetHealth({ health, optional }) {
  const {
    healthy,
    unchecked = 0,
    usable,
    all,
    unknown,
    isOld,
    withoutProxy,
    gateway,
    problem,
    gatewayProblem,
  } = health;
  const outage = useOutage(); // its banner gives the reason once, for all targets
  const reason = !outage && unknown;
  if (all === undefined) return html`<div class="soft">${unknown ? html`Health is not known. ${reason}` : "…"}</div>`;
  if (!all && optional) return html`<div class="soft">Not in the mesh</div>`;
  const failure = gatewayProblem || problem || (!all && `No instances${gateway || withoutProxy ? "" : " in the mesh"}`);
  if (health.isNotChecked && !failure)
    return html`<div class="soft">Not checked: ${gateway || (withoutProxy ? "it" : "its proxy")} has no health check.</div>`;
  if (isOld) {
    const passing = `${healthy} of ${all} ${healthy === 1 ? "was" : "were"} passing`;
    return html`<div class="soft">${failure ? `Last known: ${failure}` : passing}. ${reason}</div>`;
  }
  if (failure) return html`<div class="target-health critical">${failure}</div>`;
  const status = !usable ? "critical" : healthy < all ? "warning" : "passing";
  return html`<div class=${`target-health ${status}`}>${healthy} of ${all} healthy</div>
    ${unchecked > 0 && html`<div class="soft">${unchecked} not checked</div>`}
    ${usable > healthy + unchecked && html`<div class="soft">${usable} still ${usable === 1 ? "gets" : "get"} requests</div>`}
    ${gateway && html`<div class="soft">through ${gateway}</div>`}`;
}
