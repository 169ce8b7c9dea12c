// How requests to a service are routed: its compiled discovery chain.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Facts, Loaded } from "../parts.js";
import { loadStyles } from "../styles.js";

await loadStyles("mesh");

// What a route looks at, in words.
function condition({ Match: match }) {
  const http = match?.HTTP || {};
  const parts = [
    http.PathExact && `path is ${http.PathExact}`,
    http.PathPrefix && `path starts with ${http.PathPrefix}`,
    http.PathRegex && `path matches ${http.PathRegex}`,
    http.Methods?.length && http.Methods.join(" or "),
    ...(http.Header || []).map((header) => `header ${header.Name}`),
    ...(http.QueryParam || []).map((parameter) => `parameter ${parameter.Name}`),
  ].filter(Boolean);
  return parts.every((part) => part === "path starts with /") ? "all other requests" : parts.join(", ");
}

function Step({ chain, name }) {
  const node = chain.Nodes[name];
  if (!node) return null;
  if (node.Type === "router") {
    return html`<ol class="chain">${node.Routes.map(
      (route) => html`<li>
      <span class="soft">${condition(route.Definition || {})}</span><${Step} chain=${chain} name=${route.NextNode} />
      </li>`,
    )}</ol>`;
  }
  if (node.Type === "splitter") {
    return html`<ul class="chain">${node.Splits.map(
      (split) => html`<li><span class="soft">${split.Weight}% of them</span>
      <${Step} chain=${chain} name=${split.NextNode} /></li>`,
    )}</ul>`;
  }
  const target = chain.Targets[node.Resolver.Target] || {};
  const failover = node.Resolver.Failover?.Targets || [];
  return html`<div><strong>${target.Service}</strong>${
    target.ServiceSubset && ` · subset ${target.ServiceSubset}`
  }<span class="soft"> in ${target.Datacenter}</span>
    ${failover.length > 0 && html`<div class="soft">fails over to ${failover.join(", ")}</div>`}</div>`;
}

export function Routing({ dc, name }) {
  const result = useLive(url`/v1/discovery-chain/${name}?dc=${dc}`);
  return html`<${Loaded} of=${result} what="The routing">${({ Chain: chain }) => html`
    <${Facts} facts=${[["Protocol", chain.Protocol]]} />
    <section><h2>Where requests go</h2><div class="card"><${Step} chain=${chain} name=${chain.StartNode} /></div>
      </section>`}<//>`;
}
