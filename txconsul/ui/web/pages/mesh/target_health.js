// The health of the instances that the mesh sends requests to.
import { html, useEffect, useState } from "../../vendor/preact-htm.js";
import { send, url } from "../../api.js";
import { readEvenIfStale } from "../../live.js";
import { allowingStale, outageFor } from "../../live_query.js";
import { followsChanges } from "../../settings.js";
import { storedToken } from "../../token.js";

const REFRESH_MS = 10000;
const TARGETS_MAX = 40; // whose health is asked for

// A target is {service, dc, peer, filter, onlyPassing, withoutProxy}. The filter selects a subset, as for a proxy.
const pathOf = ({ service, dc, peer, filter, withoutProxy }) =>
  url`/v1/health/${withoutProxy ? "service" : "connect"}/${service}?dc=${dc}` +
  (peer ? url`&peer=${peer}` : "") +
  (filter ? url`&filter=${filter}` : "");

const isFiltered = ({ headers }) =>
  headers.get("X-Consul-Results-Filtered-By-ACLs") === "true" ||
  (!storedToken() && headers.get("X-Consul-Default-Acl-Policy") === "deny");

async function healthOf(target, signal) {
  const path = pathOf(target);
  const response = await send(outageFor(path) ? allowingStale(path) : path, { signal });
  const instances = (await response.json()) || [];
  if (isFiltered(response)) return { unknown: "Your token may not read all instances." };
  const usable = ({ Status }) => Status === "passing" || (Status === "warning" && !target.onlyPassing);
  const healthy = instances.filter((instance) => instance.Checks.every(usable)).length;
  const upstreams = instances.flatMap((instance) => instance.Service.Proxy?.Upstreams || []);
  const health = { healthy, all: instances.length, upstreams };
  if (healthy || !target.mayBeRouted) return health;
  const { Chain } = await readEvenIfStale(url`/v1/discovery-chain/${target.service}?dc=${target.dc}`, { signal });
  return { ...health, routed: !Chain.Default };
}

// targets: {ID: target}. Returns a function from an ID to {healthy, all, upstreams, routed}, to {unknown: reason}, or to
// {} while it is loading. With mayBeRouted, routed says that requests may go elsewhere if there is no healthy instance.
// The requests are sent one after the other, so they need one of the browser's connections.
export function useTargetHealth(targets) {
  const [results, setResults] = useState({});
  const asked = Object.values(targets).slice(0, TARGETS_MAX);
  useEffect(() => {
    const stop = new AbortController();
    let timer = 0;
    const askAll = async () => {
      for (const target of document.hidden ? [] : asked) {
        const health = await healthOf(target, stop.signal).catch((error) => ({ unknown: error.message }));
        if (stop.signal.aborted) return;
        setResults((before) => ({ ...before, [JSON.stringify(target)]: health }));
      }
      if (followsChanges()) timer = setTimeout(askAll, REFRESH_MS);
    };
    askAll();
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [JSON.stringify(asked)]);
  const notAsked = { unknown: `Only the first ${TARGETS_MAX} are asked for.` };
  return (id) => (asked.includes(targets[id]) ? results[JSON.stringify(targets[id])] || {} : notAsked);
}

// optional: nothing says that the service should be in the mesh.
export function TargetHealth({ health: { healthy, all, unknown, routed }, optional }) {
  if (unknown) return html`<div class="soft">Health is not known. ${unknown}</div>`;
  if (all === undefined) return html`<div class="soft">…</div>`;
  if (!all && routed) return html`<div class="soft">No instances of its own</div>`;
  if (!all && optional) return html`<div class="soft">No instance in the mesh</div>`;
  const status = !healthy ? "critical" : healthy < all ? "warning" : "passing";
  const text = all ? `${healthy} of ${all} healthy` : "No instance in the mesh";
  return html`<div class=${`target-health ${status}`}>${text}</div>`;
}
