// Where the calls of a name end.
import { url } from "../../data/api.js";
import { readEvenIfStale } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";
import { targetsOf } from "./chain.js";
import { keyOf } from "./neighbours.js";
import { executeQuery } from "./target_health.js";

// A peer routes its own services, and a terminating gateway connects directly. The record has where a call arrived.
const isRouted = ({ Peer, Kind, isOutside, isUndeclared }) => !Peer && !Kind && !isOutside && !isUndeclared;

const asNeighbour = ({ Service: Name, Datacenter, Peer, ServiceSubset, Subset, External, MeshGateway }, dc) => ({
  Name,
  Datacenter: Datacenter || dc,
  Peer,
  ServiceSubset,
  Subset,
  isOutside: External,
  gatewayMode: MeshGateway?.Mode,
});

// The service that a prepared query finds now. A query that does not exist stands for itself.
async function readTargetOfQuery(query, signal) {
  const found = await executeQuery(query, signal);
  if (!found) return { Name: query.name, Datacenter: query.dc, isOutside: true };
  return { Name: found.Service, Datacenter: found.Datacenter || query.dc, Peer: found.Nodes?.[0]?.Service.PeerName };
}

async function readTargets({ dc, Name, Datacenter, protocol, gatewayMode, isQuery }, signal) {
  if (isQuery) {
    const query = { name: Name, dc: Datacenter };
    const target = await readTargetOfQuery(query, signal);
    // A query leads through a mesh gateway only to a peer.
    return [{ ...target, query, gatewayMode: target.Peer && gatewayMode, failovers: [] }];
  }
  const path = url`/v1/discovery-chain/${Name}?dc=${dc}&compile-dc=${Datacenter}`;
  const body = JSON.stringify({ OverrideProtocol: protocol, OverrideMeshGateway: { Mode: gatewayMode } });
  const override = (protocol || gatewayMode) && { method: "POST", body, changes: false };
  const { Chain } = await readEvenIfStale(path, { signal, ...override });
  return targetsOf(Chain).map((target) => ({
    ...asNeighbour(target, dc),
    failovers: target.failovers.map((failover) => asNeighbour(failover, dc)),
  }));
}

// called: services as callers in dc name them. Returns a function from one of them to the services that get its
// requests, each with its "failovers", to undefined while they are read, or to null if they are not known.
export function useTargets(dc, called) {
  const questionOf = ({ Name, Datacenter, protocol, gatewayMode, isQuery }) => ({
    dc,
    Name,
    Datacenter,
    protocol,
    gatewayMode,
    isQuery,
  });
  const resultOf = usePolled(called.filter(isRouted).map(questionOf), readTargets);
  const asked = new Set(called.map(keyOf));
  return (service) => {
    if (!isRouted(service)) return [{ ...service, failovers: [] }];
    const { data, error } = resultOf(questionOf(service));
    return data || (error || !asked.has(keyOf(service)) ? null : undefined);
  };
}
