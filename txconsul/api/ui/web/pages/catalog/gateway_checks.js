// Gateways without a check. The list of services cannot tell, since its numbers include the checks of nodes.
import { useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { readEvenIfStale, useLive } from "../../data/live.js";
import { usePolled } from "../../data/polled.js";
import { statusOf } from "../../health.js";
import { isUnchecked } from "../../instances.js";

const OF_GATEWAYS = ["api", "ingress", "mesh", "terminating"]
  .map((kind) => `Service.Kind == "${kind}-gateway"`)
  .join(" or ");
const RARELY = { polls: true, every: 60 }; // to find the gateways, a server goes through all instances

async function readGatewayStatus({ dc, name }, signal) {
  const instances = await readEvenIfStale(url`/v1/health/service/${name}?dc=${dc}`, { signal });
  return instances.some(({ Service, Checks }) => isUnchecked(Service, Checks)) ? "not checked" : "passing";
}

// services: of useHealth. In the result, a gateway is passing only if each of its instances has a check.
export function useGatewayChecks(dc, services) {
  const gateways = (services || []).filter(({ Kind, PeerName, status }) => Kind && !PeerName && status === "passing");
  const questionOf = ({ Name: name }) => ({ dc, name });
  const version = gateways.map((gateway) => gateway.ChecksPassing).join();
  const resultOf = usePolled(gateways.map(questionOf), readGatewayStatus, { version });
  const statuses = new Map(gateways.map((gateway) => [gateway, resultOf(questionOf(gateway)).data || "not known"]));
  const withStatus = (service) => {
    const status = statuses.get(service);
    return status ? { ...service, status, health: { Status: status } } : service;
  };
  return useMemo(() => services?.map(withStatus), [services, [...statuses.values()].join()]);
}

// The number of gateways that the list of services shows as not checked.
export function useUncheckedGateways(dc) {
  const { data } = useLive(url`/v1/internal/ui/services?dc=${dc}&filter=${OF_GATEWAYS}`, RARELY);
  const gateways = useMemo(() => (data || []).map((gateway) => ({ ...gateway, status: statusOf(gateway) })), [data]);
  return useGatewayChecks(dc, gateways).filter(({ status }) => status === "not checked").length;
}
