// Which services call this one, and which it calls.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { statusOf } from "../health.js";
import { Loaded, Status } from "../parts.js";
import { address } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("mesh");

function Allowed({ intention }) {
  if (intention?.HasPermissions) return html`<div class="soft">allowed for some requests</div>`;
  return intention?.Allowed
    ? html`<div class="soft">allowed</div>`
    : html`<div class="soft denied">denied by intentions</div>`;
}

const Column = ({ dc, title, note, services, none }) => html`<section><h2>${title} <span class="soft">${note}</span>
  </h2>
  ${
    services?.length
      ? html`<ul class="list">${services.map(
          (service) => html`<li key=${service.Name}>
      <a class="row neighbour" href=${address(service.Datacenter || dc, "services", service.Name, "topology")}>
        <${Status} status=${statusOf(service)} /><div><strong>${service.Name}</strong>
          <${Allowed} intention=${service.Intention} /></div></a></li>`,
        )}</ul>`
      : html`<p class="soft">${none}</p>`
  }</section>`;

export function Topology({ dc, name, kind }) {
  const topology = useLive(
    url`/v1/internal/ui/service-topology/${name}?dc=${dc}&kind=${
      kind === "ingress-gateway" || kind === "api-gateway" ? kind : ""
    }`,
  );
  return html`<${Loaded} of=${topology} what="The topology">${(neighbours) => html`<div class="topology">
    <${Column} dc=${dc} title="Downstreams" note="They call this service." services=${neighbours?.Downstreams}
      none="None is known." />
    <div class="middle"><strong>${name}</strong></div>
    <${Column} dc=${dc} title="Upstreams" note="This service calls them." services=${neighbours?.Upstreams}
      none="None is known." /></div>`}<//>`;
}
