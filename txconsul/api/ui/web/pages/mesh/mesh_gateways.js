// The mesh gateways on the way to another datacenter or a peer. Proxies get them from features/envoy/proxies/upstreams.py.
import { url } from "../../data/api.js";
import { usePolled } from "../../data/polled.js";
import { isUnchecked } from "../../instances.js";
import { isUsable, readAll, readSome } from "./health_requests.js";

const OF_KIND = 'Service.Kind == "mesh-gateway"';

// The datacenters whose gateways a call from dc passes, in order. A peer's health includes that of its own gateways.
function datacentersOnWay(dc, { dc: last, peer, gatewayMode }) {
  if (peer) return gatewayMode === "local" ? [dc] : [];
  if (last === dc) return [];
  return { local: [dc, last], remote: [last] }[gatewayMode] || [];
}

// Why no gateway of a datacenter passes calls on; empty if one does. It fails if that cannot be told.
async function readProblem(dc, signal) {
  const { rows, filtered } = await readSome(url`/v1/internal/ui/services?dc=${dc}&filter=${OF_KIND}`, signal);
  const gateways = rows.filter(({ Kind, PeerName }) => Kind === "mesh-gateway" && !PeerName);
  const usable = [];
  for (const { Name } of gateways) {
    const instances = await readAll(url`/v1/health/service/${Name}?dc=${dc}&filter=${OF_KIND}`, signal);
    usable.push(...instances.filter((instance) => isUsable(instance)));
  }
  if (usable.some(({ Service, Checks }) => !isUnchecked(Service, Checks))) return "";
  if (usable.length) throw new Error(`The mesh gateway in ${dc} has no health check.`);
  if (filtered) throw new Error(`Your token may not read the mesh gateways of ${dc}.`);
  return `No ${gateways.length ? "healthy " : ""}mesh gateway in ${dc}`;
}

// targets: those of useTargetHealth, for callers in dc. Returns a function that gets a target and its own result,
// {data, error}, and returns the result for the whole way.
// A proxy avoids a target if the first gateway fails. It does not notice a later one: the target then "isCutOff".
export function useMeshGateways(dc, targets) {
  const resultOf = usePolled(
    targets.flatMap((target) => datacentersOnWay(dc, target)),
    readProblem,
    { isRemote: (at) => at !== dc },
  );
  return (target, own) => {
    const gateways = datacentersOnWay(dc, target).map(resultOf);
    const [first, last] = gateways;
    if (first?.data) return { data: { healthy: 0, all: 0, usable: 0, gatewayProblem: first.data }, error: first.error };
    if (own.data?.usable === 0) return own;
    const error = [own, ...gateways].find((result) => result.error)?.error;
    if ([own, ...gateways].some((result) => result.data === undefined)) return { error };
    return { data: last?.data ? { ...own.data, isCutOff: true, gatewayProblem: last.data } : own.data, error };
  };
}
