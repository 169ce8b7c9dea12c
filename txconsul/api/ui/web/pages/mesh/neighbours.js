// The neighbours of a service. These functions know nothing of the page.
// The servers' topology has only services with instances here, and takes each upstream for the one of that name here.

// isQuery: its name is that of a prepared query. query: {name, dc} of the one that has found it.
export const keyOf = ({ Name, Datacenter, Peer, ServiceSubset, isQuery, query }) =>
  JSON.stringify([Name.toLowerCase(), Datacenter, Peer || "", ServiceSubset || "", isQuery ? Name : query?.name || ""]);
export const sameName = (a, b) => a.toLowerCase() === b.toLowerCase();

export const placeOf = ({ Peer, Datacenter }, dc) =>
  Peer ? `of ${Peer}` : Datacenter && Datacenter !== dc ? `in ${Datacenter}` : "";

export const nameAndPlace = (service, dc) => `${service.Name} ${placeOf(service, dc)}`.trim();

// The services and prepared queries that the registrations of proxies name as upstreams.
const registered = (proxies = []) =>
  proxies.flatMap((proxy) =>
    (proxy.Upstreams || [])
      .filter(({ DestinationName: name }) => name && name !== "*")
      .map(
        ({ DestinationType: type, DestinationName: Name, DestinationPeer: Peer, Datacenter, Config, MeshGateway }) => ({
          Name,
          Peer,
          Datacenter,
          protocol: Config?.protocol,
          gatewayMode: MeshGateway?.Mode || proxy.MeshGateway?.Mode,
          isQuery: type === "prepared_query",
        }),
      ),
  );

// The mode of mesh gateways for the upstreams that transparent proxies do not name.
const defaultMode = (proxies = []) => proxies.map((proxy) => proxy.MeshGateway?.Mode).find(Boolean);

// The services of an ingress or terminating gateway, from /v1/catalog/gateway-services.
export const linked = (rows) =>
  (rows || [])
    .filter((row) => row.Service.Name !== "*")
    .map((row) => ({
      Name: row.Service.Name,
      isOutside: row.GatewayKind === "terminating-gateway",
      isDestination: row.ServiceKind === "destination",
    }));

// The services of an API gateway's routes, from its entry bound-api-gateway.
export const bound = (entry) => Object.keys(entry?.Services || {}).map((Name) => ({ Name }));

export const inDatacenter = (services, dc) =>
  (services || []).map((service) => ({ ...service, Datacenter: service.Datacenter || dc }));

// The services that one calls. proxies: the settings of its sidecars. links: the result of linked or bound.
export function upstreamsOf(topology, proxies, links, dc) {
  const named = [...registered(proxies), ...links];
  const gatewayMode = defaultMode(proxies);
  const all = new Map(inDatacenter(named, dc).map((service) => [keyOf(service), service]));
  const names = new Set(named.filter(({ isQuery }) => !isQuery).map((service) => service.Name.toLowerCase()));
  for (const service of inDatacenter(topology.Upstreams, dc)) {
    const key = keyOf(service);
    const isOnlyElsewhere = names.has(service.Name.toLowerCase()) && !all.has(key) && !topology.TransparentProxy;
    if (!isOnlyElsewhere) all.set(key, { gatewayMode, ...all.get(key), ...service });
  }
  return [...all.values()];
}

// The services that a downstream calls, and that may lead to the one with this name. proxies: as in upstreamsOf.
export function callsOf(downstream, name, proxies, dc) {
  const named = registered(proxies);
  const gatewayMode = defaultMode(proxies);
  return (downstream.CalledAs || [name]).flatMap((Name) => {
    const own = named.filter((service) => !service.isQuery && sameName(service.Name, Name));
    return inDatacenter(own.length && !downstream.TransparentProxy ? own : [...own, { Name, gatewayMode }], dc);
  });
}

// The services that get the requests to the called ones, each once. Its "calls" has all that lead to it, and its
// "calledAs" those that routing leads to it.
// targetsOf: see useTargets. A service whose targets are not known stands for them, with "isUnresolved".
export function receiversOf(called, targetsOf) {
  const all = new Map();
  for (const service of called) {
    for (const target of targetsOf(service) || [{ ...service, failovers: [], isUnresolved: true }]) {
      const key = keyOf(target);
      const isDirect = key === keyOf(service);
      const { calls = [], calledAs = [], ...before } = all.get(key) || {};
      all.set(key, {
        ...before,
        ...(isDirect && service),
        ...target,
        calls: [...calls, service],
        calledAs: isDirect || service.isQuery ? calledAs : [...calledAs, service],
      });
    }
  }
  return [...all.values()];
}
