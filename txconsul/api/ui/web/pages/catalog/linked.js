// The services that a gateway leads to.
import { html, useMemo } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Loaded, Nothing } from "../../parts.js";
import { FilteredList } from "./catalog_rows.js";
import { bound } from "../mesh/neighbours.js";
import { ServiceRow, serviceList, useHealth } from "./services.js";

const NONE = [];
const LIST = serviceList({
  name: "instance",
  label: "Registration",
  options: [
    ["", "Registered or not"],
    ["registered", "Registered"],
    ["not-registered", "Not registered"],
  ],
  test: (service, value) => value === (service.InstanceCount ? "registered" : "not-registered"),
});

const LinkedRow = ({ dc, service }) =>
  html`<${ServiceRow} dc=${dc} service=${service}>
    ${(service.GatewayConfig?.Addresses || []).map((place) => html`<div class="soft"><code>${place}</code></div>`)}<//>`;

// The services of an API gateway's routes, like the result for other gateways, which never has them.
function useRoutedServices(dc, gateway) {
  const entry = useLive(gateway && url`/v1/config/bound-api-gateway/${gateway}?dc=${dc}`);
  const all = useLive(gateway && url`/v1/internal/ui/services?dc=${dc}`);
  const data = useMemo(() => {
    if (entry.data === undefined || !all.data) return undefined;
    const local = new Map(all.data.filter((one) => !one.PeerName).map((one) => [one.Name.toLowerCase(), one]));
    // A service that the token may not read must not look as if it had no instances.
    return bound(entry.data).flatMap((one) => local.get(one.Name.toLowerCase()) || (all.filtered ? [] : one));
  }, [entry.data, all.data, all.filtered]);
  return { data, error: entry.error || all.error, filtered: all.filtered && data?.length < bound(entry.data).length };
}

export function Linked({ dc, gateway, kind }) {
  const hasRoutes = kind === "api-gateway";
  const routed = useRoutedServices(dc, hasRoutes && gateway);
  const listed = useLive(!hasRoutes && url`/v1/internal/ui/gateway-services-nodes/${gateway}?dc=${dc}`, {
    polls: true,
  });
  const result = hasRoutes ? routed : listed;
  const services = useHealth(dc, result.data === null ? NONE : result.data);
  const linker = hasRoutes ? "A route that the gateway has accepted" : "A configuration entry of the gateway";
  return html`<${Loaded} of=${{ ...result, data: services }} what="Linked services">${() =>
    services.length
      ? html`<${FilteredList} items=${services} list=${LIST} what="service" placeholder="Name, tag or node"
        row=${(service) => html`<${LinkedRow} key=${service.Name} dc=${dc} service=${service} />`} />
        ${result.filtered && html`<p class="soft below">Services that your token may not read are left out.</p>`}`
      : html`<${Nothing} result=${result} title="No linked services">${linker} links them.<//>`}<//>`;
}
