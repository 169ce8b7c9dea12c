// The services that a gateway leads to.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { statusOf } from "../health.js";
import { Loaded, Nothing, Status, Tags, plural } from "../parts.js";
import { address } from "../router.js";

export function Linked({ dc, gateway }) {
  const services = useLive(url`/v1/internal/ui/gateway-services-nodes/${gateway}?dc=${dc}`);
  return html`<${Loaded} of=${services} what="Linked services">${(all) =>
    all?.length
      ? html`<ul class="list">${all.map(
          (service) => html`<li key=${service.Name}>
      <a class="row service" href=${address(dc, "services", service.Name, "instances")}>
        <${Status} status=${statusOf(service)} /><div class="name"><strong>${service.Name}</strong>
          <div class="soft">${plural(service.InstanceCount || 0, "instance")}</div></div>
        <div>${(service.GatewayConfig?.Addresses || []).map(
          (place) => html`<div class="soft"><code>${place}</code>
          </div>`,
        )}<${Tags} tags=${service.Tags} /></div></a></li>`,
        )}</ul>`
      : html`<${Nothing} result=${services}
      title="No linked services">A configuration entry of the gateway links them.<//>`}<//>`;
}
