// The services that a gateway leads to.
import { html } from "../../vendor/preact-htm.js";
import { url } from "../../data/api.js";
import { useLive } from "../../data/live.js";
import { Loaded, Nothing } from "../../parts.js";
import { FilteredList } from "./catalog_rows.js";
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

export function Linked({ dc, gateway }) {
  const result = useLive(url`/v1/internal/ui/gateway-services-nodes/${gateway}?dc=${dc}`, { polls: true });
  const services = useHealth(dc, result.data === null ? NONE : result.data);
  return html`<${Loaded} of=${{ ...result, data: services }} what="Linked services">${() =>
    services.length
      ? html`<${FilteredList} items=${services} list=${LIST} what="service" placeholder="Name, tag or node"
        row=${(service) => html`<${LinkedRow} key=${service.Name} dc=${dc} service=${service} />`} />`
      : html`<${Nothing} result=${result}
        title="No linked services">A configuration entry of the gateway links them.<//>`}<//>`;
}
