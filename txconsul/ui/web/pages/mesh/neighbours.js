// The neighbours of a service. These functions know nothing of the page.
// The servers' topology has only services with instances here, and takes each upstream for the one of that name here.

export const keyOf = ({ Name, Datacenter, Peer }) => JSON.stringify([Name.toLowerCase(), Datacenter, Peer || ""]);
const sameName = (a, b) => a.toLowerCase() === b.toLowerCase();

export const placeOf = ({ Peer, Datacenter }, dc) =>
  Peer ? `of ${Peer}` : Datacenter && Datacenter !== dc ? `in ${Datacenter}` : "";

// The services that the registrations of proxies name as upstreams.
export const registered = (upstreams = []) =>
  upstreams
    .filter(({ DestinationType: type, DestinationName: name }) => type !== "prepared_query" && name && name !== "*")
    .map(({ DestinationName: Name, DestinationPeer: Peer, Datacenter }) => ({ Name, Peer, Datacenter }));

// The services of an ingress or terminating gateway, from /v1/catalog/gateway-services.
export const linked = (rows) =>
  (rows || [])
    .filter((row) => row.Service.Name !== "*")
    .map((row) => ({
      Name: row.Service.Name,
      isOutside: row.GatewayKind === "terminating-gateway",
      isDestination: row.ServiceKind === "destination",
    }));

// Where the services of this name are, if none of them is in this datacenter; otherwise "".
export function onlyElsewhere(name, services, dc) {
  const places = services.filter((service) => sameName(service.Name, name)).map((service) => placeOf(service, dc));
  return places.every(Boolean) ? [...new Set(places)].join(" and ") : "";
}

export const inDatacenter = (services, dc) =>
  (services || []).map((service) => ({ ...service, Datacenter: service.Datacenter || dc }));

// named: the result of registered or linked. Intentions are the same in all datacenters, but not at peers.
export function upstreamsOf(topology, named, dc) {
  const known = inDatacenter(topology.Upstreams, dc);
  const intentions = new Map(known.map((service) => [service.Name.toLowerCase(), service.Intention]));
  const remote = new Set(named.filter((service) => placeOf(service, dc)).map((service) => service.Name.toLowerCase()));
  const isUnused = ({ Name }) => remote.has(Name.toLowerCase()) && onlyElsewhere(Name, named, dc);
  const used = topology.TransparentProxy ? known : known.filter((service) => !isUnused(service));
  const others = inDatacenter(named, dc).map((service) => ({
    ...service,
    Intention: service.Peer ? undefined : intentions.get(service.Name.toLowerCase()),
  }));
  return [...new Map([...others, ...used].map((service) => [keyOf(service), service])).values()];
}
