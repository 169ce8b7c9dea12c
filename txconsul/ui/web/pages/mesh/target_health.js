// The health of the instances that the mesh sends requests to.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { parseBody, send, url } from "../../data/api.js";
import { OUT_OF_REACH, useOutage } from "../../data/connection.js";
import { readEvenIfStale } from "../../data/live.js";
import { allowingStale, isFiltered, outageFor } from "../../data/live_query.js";
import { followsChanges } from "../../settings.js";

const REFRESH_MS = 10000;
const TARGETS_MAX = 40; // whose health is asked for

// A target is {service, dc, peer, filter, onlyPassing, withoutProxy}. The filter selects a subset, as for a proxy.
const pathOf = ({ service, dc, peer, filter, withoutProxy }) =>
  url`/v1/health/${withoutProxy ? "service" : "connect"}/${service}?dc=${dc}` +
  (peer ? url`&peer=${peer}` : "") +
  (filter ? url`&filter=${filter}` : "");

async function instancesOf(target, signal) {
  const path = pathOf(target);
  const outage = outageFor(path);
  if (OUT_OF_REACH.includes(outage?.cause)) throw new Error(`${outage.title}.`);
  const response = await send(outage ? allowingStale(path) : path, { signal });
  if (isFiltered(response.headers)) throw new Error("Your token may not read all instances.");
  return parseBody(await response.text()) || [];
}

// Does a route, a redirect or a failover lead to another service, datacenter or peer?
async function leadsElsewhere({ service, dc }, signal) {
  const { Chain } = await readEvenIfStale(url`/v1/discovery-chain/${service}?dc=${dc}`, { signal });
  const isOther = (to) => to.Service.toLowerCase() !== service.toLowerCase() || to.Peer || to.Datacenter !== dc;
  return Object.values(Chain.Targets).some(isOther);
}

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
  const healthy = gatewayFails ? 0 : instances.filter(isUsable).length;
  const routed = !healthy && target.mayBeRouted && (await leadsElsewhere(target, signal));
  return {
    healthy,
    all: instances.length,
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
export function useTargetHealth(targets) {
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
  }, [JSON.stringify(asked), outage?.cause]);
  const notAsked = { unknown: `Only the first ${TARGETS_MAX} are asked for.` };
  return (id) => (asked.includes(targets[id]) ? results[JSON.stringify(targets[id])] || {} : notAsked);
}

// optional: nothing says that the service should be in the mesh.
export function TargetHealth({ health, optional }) {
  const { healthy, all, unknown, routed, withoutProxy, gateway, gatewayFails } = health;
  const outage = useOutage(); // its banner gives the reason once, for all targets
  if (unknown) return html`<div class="soft">Health is not known. ${!outage && unknown}</div>`;
  if (all === undefined) return html`<div class="soft">…</div>`;
  if (gatewayFails) return html`<div class="target-health critical">Its gateway ${gateway} fails</div>`;
  if (!all && routed) return html`<div class="soft">No instances of its own</div>`;
  if (!all && optional) return html`<div class="soft">Not in the mesh</div>`;
  if (!all)
    return html`<div class="target-health critical">No instances${!gateway && !withoutProxy && " in the mesh"}</div>`;
  const status = !healthy ? "critical" : healthy < all ? "warning" : "passing";
  return html`<div class=${`target-health ${status}`}>${healthy} of ${all} healthy</div>
    ${gateway && html`<div class="soft">through ${gateway}</div>`}`;
}
