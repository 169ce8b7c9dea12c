// The health of the instances that the mesh sends requests to.
import { html } from "../../vendor/preact-htm.js";
import { parseBody, send, url } from "../../data/api.js";
import { OUT_OF_REACH, useOutage } from "../../data/connection.js";
import { NOT_OF_CONSUL_SECONDS, allowingStale, isFiltered, outageFor } from "../../data/live_query.js";
import { usePolled } from "../../data/polled.js";
import { failingByChecks, isProxy, keyOf, withSidecars } from "../../instances.js";

const TARGETS_MAX = 40; // whose health is asked for

// A target is {service, dc, peer, filter, onlyPassing, withoutProxy}. The filter selects a subset, as for a proxy.
const pathOf = ({ service, dc, peer, filter, withoutProxy }) =>
  url`/v1/health/${withoutProxy ? "service" : "connect"}/${service}?dc=${dc}` +
  (peer ? url`&peer=${peer}` : "") +
  (filter ? url`&filter=${filter}` : "");

async function readAll(path, signal) {
  const outage = outageFor(path);
  if (OUT_OF_REACH.includes(outage?.cause)) throw new Error(`${outage.title}.`);
  const response = await send(outage ? allowingStale(path) : path, { signal });
  if (isFiltered(response.headers)) throw new Error("Your token may not read all instances.");
  return parseBody(await response.text()) || [];
}

const instancesOf = (target, signal) => readAll(pathOf(target), signal);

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

// {healthy, all}. Failing instances outside the mesh count too, as in the heading of the service, unless it is a subset.
async function countsOf(target, entries, signal) {
  if (!entries.length) return { healthy: 0, all: 0 };
  const failing = await failingOf(target, entries, signal);
  const keysOf = (row) => [row.ServiceID, ...(row.Sidecars || [])].map((id) => keyOf(row.Node, id));
  const listed = new Set(entries.map(({ Node, Service }) => keyOf(Node.Node, Service.ID)));
  const outside = target.filter ? [] : failing.filter((row) => !keysOf(row).some((key) => listed.has(key)));
  const unhealthy = new Set(failing.flatMap(keysOf));
  return { healthy: [...listed].filter((key) => !unhealthy.has(key)).length, all: listed.size + outside.length };
}

// usable: the number of instances that proxies send requests to. These may have a warning, or fail behind a sidecar that
// has no alias check.
async function healthOf(target, signal) {
  const isUsable = ({ Checks }) =>
    Checks.every(({ Status }) => Status === "passing" || (Status === "warning" && !target.onlyPassing));
  let instances = await instancesOf(target, signal);
  const upstreams = instances.flatMap((instance) => instance.Service.Proxy?.Upstreams || []);
  // For a service behind a terminating gateway, the mesh has only the instances of the gateway.
  const isLinked = ({ Service }) => Service.Kind === "terminating-gateway" && !target.withoutProxy;
  const gateway = instances.length > 0 && instances.every(isLinked) && instances[0].Service.Service;
  const gatewayFails = Boolean(gateway) && !instances.some(isUsable);
  if (gateway) instances = await instancesOf({ ...target, withoutProxy: true }, signal);
  const usable = gatewayFails ? 0 : instances.filter(isUsable).length;
  return {
    ...(await countsOf(gateway ? { ...target, withoutProxy: true } : target, instances, signal)),
    usable,
    upstreams,
    withoutProxy: target.withoutProxy,
    gateway,
    gatewayFails,
  };
}

// targets: {ID: target}. Returns a function from an ID to the result of healthOf, to {unknown: reason}, or to {}
// while it is loading.
// instances: those in the page's heading, as a result of useInstances. When their health changes, it asks again at once.
export function useTargetHealth(targets, instances) {
  const asked = Object.values(targets).slice(0, TARGETS_MAX);
  const resultOf = usePolled(asked, healthOf, instances?.data?.map((instance) => instance.status).join());
  return (id) => {
    if (!asked.includes(targets[id])) return { unknown: `Only the first ${TARGETS_MAX} are asked for.` };
    const { data = {}, error } = resultOf(targets[id]);
    return error ? { upstreams: data.upstreams, unknown: error.message } : data;
  };
}

// optional: nothing says that the service should have instances in the mesh.
export function TargetHealth({ health, optional }) {
  const { healthy, usable, all, unknown, withoutProxy, gateway, gatewayFails } = health;
  const outage = useOutage(); // its banner gives the reason once, for all targets
  if (unknown) return html`<div class="soft">Health is not known. ${!outage && unknown}</div>`;
  if (all === undefined) return html`<div class="soft">…</div>`;
  if (gatewayFails) return html`<div class="target-health critical">Its gateway ${gateway} fails</div>`;
  if (!all && optional) return html`<div class="soft">Not in the mesh</div>`;
  if (!all)
    return html`<div class="target-health critical">No instances${!gateway && !withoutProxy && " in the mesh"}</div>`;
  const status = !usable ? "critical" : healthy < all ? "warning" : "passing";
  return html`<div class=${`target-health ${status}`}>${healthy} of ${all} healthy</div>
    ${usable > healthy && html`<div class="soft">${usable} still ${usable === 1 ? "gets" : "get"} requests</div>`}
    ${gateway && html`<div class="soft">through ${gateway}</div>`}`;
}
