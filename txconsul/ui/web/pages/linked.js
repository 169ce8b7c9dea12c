// The services that a gateway leads to.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Loaded, Nothing, Status, Tags, plural, statusOf } from "../parts.js";
import { address } from "../router.js";

export function Linked({ dc, gateway }) {
  const services = useLive(url`/v1/internal/ui/gateway-services-nodes/${gateway}?dc=${dc}`);
  return html`<${Loaded} of=${services} what="Linked services">${(all) =>
    all?.length
      ? html`<ul class="list">${all.map(
          (one) => html`<li key=${one.Name}>
      <a class="row service" href=${address(dc, "services", one.Name, "instances")}>
        <${Status} status=${statusOf(one)} /><div class="name"><strong>${one.Name}</strong>
          <div class="soft">${plural(one.InstanceCount || 0, "instance")}</div></div>
        <div>${(one.GatewayConfig?.Addresses || []).map(
          (place) => html`<div class="soft"><code>${place}</code>
          </div>`,
        )}<${Tags} tags=${one.Tags} /></div></a></li>`,
        )}</ul>`
      : html`<${Nothing} answer=${services}
      title="No linked services">A configuration entry of the gateway links them.<//>`}<//>`;
}
