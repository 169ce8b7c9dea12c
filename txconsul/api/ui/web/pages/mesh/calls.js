// Where the calls of a name end, and whether intentions allow them there.
import { url } from "../../data/api.js";
import { readEvenIfStale, useLive } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";
import { targetsOf } from "./chain.js";
import { keyOf, sameName } from "./neighbours.js";

// A peer routes its own services, and a terminating gateway connects directly.
const isRouted = ({ Peer, Kind, isOutside }) => !Peer && !Kind && !isOutside;

const asNeighbour = ({ Service: Name, Datacenter, Peer, ServiceSubset, Subset, External }, dc) => ({
  Name,
  Datacenter: Datacenter || dc,
  Peer,
  ServiceSubset,
  Subset,
  isOutside: External,
});

async function readTargets({ dc, Name, Datacenter, protocol }, signal) {
  const path = url`/v1/discovery-chain/${Name}?dc=${dc}&compile-dc=${Datacenter}`;
  const override = protocol && { method: "POST", body: JSON.stringify({ OverrideProtocol: protocol }), changes: false };
  const { Chain } = await readEvenIfStale(path, { signal, ...override });
  return targetsOf(Chain).map((target) => ({
    ...asNeighbour(target, dc),
    failovers: target.failovers.map((failover) => asNeighbour(failover, dc)),
  }));
}

// called: services as callers in dc name them. Returns a function from one of them to the services that get its
// requests, each with its "failovers", to undefined while they are read, or to null if they are not known.
export function useTargets(dc, called) {
  const questionOf = ({ Name, Datacenter, protocol }) => ({ dc, Name, Datacenter, protocol });
  const resultOf = usePolled(called.filter(isRouted).map(questionOf), readTargets);
  const asked = new Set(called.map(keyOf));
  return (service) => {
    if (!isRouted(service)) return [{ ...service, failovers: [] }];
    const { data, error } = resultOf(questionOf(service));
    return data || (error || !asked.has(keyOf(service)) ? null : undefined);
  };
}

const readDefault = ({ source, Name, Datacenter }, signal) =>
  readEvenIfStale(url`/v1/connect/intentions/check?dc=${Datacenter}&source=${source}&destination=${Name}`, { signal });

// Returns a function from one of the targets to the decision on calls from the source, in the form of the topology's
// "Intention", or to undefined if it is not known. decided: the upstreams in the topology.
// All datacenters have the same intentions, but each has its own default policy. Those of a peer are not known.
export function useDecisions(dc, source, decided, targets) {
  const known = new Map((decided || []).map(({ Name, Intention }) => [Name.toLowerCase(), Intention]));
  const ofTopology = ({ Name, Datacenter }) => Datacenter === dc && known.get(Name.toLowerCase());
  const hasIntentions = ({ Peer, isOutside }) => !Peer && !isOutside;
  const open = targets.filter((target) => hasIntentions(target) && !ofTopology(target));
  const { data } = useLive(open.length > 0 && url`/v1/connect/intentions/match?dc=${dc}&by=source&name=${source}`);
  const intentionOf = ({ Name }) =>
    data[source]?.find(({ SourcePeer, DestinationName: to }) => !SourcePeer && (to === "*" || sameName(to, Name)));
  const questionOf = ({ Name, Datacenter }) => ({ source, Name, Datacenter });
  const defaultOf = usePolled(data ? open.filter((target) => !intentionOf(target)).map(questionOf) : [], readDefault);
  return (target) => {
    if (!hasIntentions(target)) return undefined;
    if (ofTopology(target)) return ofTopology(target);
    if (!data) return undefined;
    const intention = intentionOf(target);
    if (!intention) return defaultOf(questionOf(target)).data;
    return {
      Allowed: intention.Action === "allow",
      HasPermissions: intention.Permissions?.length > 0,
      HasExact: intention.SourceName !== "*" && intention.DestinationName !== "*",
    };
  };
}
