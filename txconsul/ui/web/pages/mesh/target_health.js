// The health of the instances that the mesh sends requests to.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { parseBody, send, url } from "../../data/api.js";
import { OUT_OF_REACH, useOutage } from "../../data/connection.js";
import { readEvenIfStale } from "../../data/live.js";
import { NOT_OF_CONSUL_SECONDS, allowingStale, isFiltered, outageFor } from "../../data/live_query.js";
import { failingByChecks, isProxy, keyOf, withSidecars } from "../../instances.js";
import { followsChanges } from "../../settings.js";

const REFRESH_MS = 10000;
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

// Does a route, a redirect or a failover lead to another service, datacenter or peer?
async function leadsElsewhere({ service, dc }, signal) {
  const { Chain } = await readEvenIfStale(url`/v1/discovery-chain/${service}?dc=${dc}`, { signal });
  const isOther = (to) => to.Service.toLowerCase() !== service.toLowerCase() || to.Peer || to.Datacenter !== dc;
  return Object.values(Chain.Targets).some(isOther);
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
  const routed = !usable && target.mayBeRouted && (await leadsElsewhere(target, signal));
  return {
    ...(await countsOf(gateway ? { ...target, withoutProxy: true } : target, instances, signal)),
    usable,
    upstreams,
    routed,
    withoutProxy: target.withoutProxy,
    gateway,
    gatewayFails,
  };
}

// targets: {ID: target}. Returns a function from an ID to the result of healthOf, to {unknown: reason}, or to {}
// while it is loading. With mayBeRouted, routed says that requests may go elsewhere if there is no healthy instance.
// The requests are sent one after the other, so they need one of the browser's connections.
// instances: those in the page's heading, as a result of useInstances. When their health changes, it asks again at once.
export function useTargetHealth(targets, instances) {
  const [results, setResults] = useState({});
  const asked = Object.values(targets).slice(0, TARGETS_MAX);
  const outage = useOutage();
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const askAll = async () => {
      for (const target of asked) {
        const health = await healthOf(target, stop.signal).catch((error) => ({ unknown: error.message }));
        if (stop.signal.aborted) return;
        const key = JSON.stringify(target);
        setResults((before) => ({ ...before, [key]: { upstreams: before[key]?.upstreams, ...health } }));
      }
      if (followsChanges()) timer = setTimeout(askIfVisible, REFRESH_MS);
    };
    const askIfVisible = () =>
      document.hidden
        ? document.addEventListener("visibilitychange", askAll, { once: true, signal: stop.signal })
        : askAll();
    askIfVisible();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(asked), outage?.cause, instances?.data?.map((instance) => instance.status).join()]);
  const notAsked = { unknown: `Only the first ${TARGETS_MAX} are asked for.` };
  return (id) => (asked.includes(targets[id]) ? results[JSON.stringify(targets[id])] || {} : notAsked);
}

// optional: nothing says that the service should be in the mesh.
export function TargetHealth({ health, optional }) {
  const { healthy, usable, all, unknown, routed, withoutProxy, gateway, gatewayFails } = health;
  const outage = useOutage(); // its banner gives the reason once, for all targets
  if (unknown) return html`<div class="soft">Health is not known. ${!outage && unknown}</div>`;
  if (all === undefined) return html`<div class="soft">…</div>`;
  if (gatewayFails) return html`<div class="target-health critical">Its gateway ${gateway} fails</div>`;
  if (!all && routed) return html`<div class="soft">No instances of its own</div>`;
  if (!all && optional) return html`<div class="soft">Not in the mesh</div>`;
  if (!all)
    return html`<div class="target-health critical">No instances${!gateway && !withoutProxy && " in the mesh"}</div>`;
  const status = !usable ? "critical" : healthy < all ? "warning" : "passing";
  return html`<div class=${`target-health ${status}`}>${healthy} of ${all} healthy</div>
    ${usable > healthy && html`<div class="soft">${usable} still ${usable === 1 ? "gets" : "get"} requests</div>`}
    ${gateway && html`<div class="soft">through ${gateway}</div>`}`;
}
