// One node: checks, services, lock sessions, round-trip times, metadata.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { options } from "../options.js";
import { Checks, worst } from "../health.js";
import { Empty, Facts, Heading, Loaded, Status, Tabs, Tags } from "../parts.js";
import { address } from "../router.js";
import { loadStyles } from "../styles.js";
import { RoundTrips } from "./round_trips.js";
import { Sessions } from "./sessions.js";

await loadStyles("catalog");

const TABS = [
  ["health-checks", "Checks"],
  ["service-instances", "Services"],
  ["lock-sessions", "Lock sessions"],
  ["round-trip-time", "Round-trip times"],
  ["metadata", "Metadata"],
];

function Services({ dc, node }) {
  if (!node.Services?.length) return html`<${Empty} title="No services">Nothing is registered on this node.<//>`;
  const checks = (id) => (node.Checks || []).filter((check) => !check.ServiceID || check.ServiceID === id);
  return html`<ul class="list">${node.Services.map(
    (service) => html`<li key=${service.ID}>
    <a class="row service" href=${address(
      dc,
      "services",
      service.Service,
      "instances",
      node.Node,
      service.ID,
      "health-checks",
    )}>
      <${Status} status=${worst(checks(service.ID))} /><div class="name"><strong>${service.Service}</strong>
        <div class="soft">${service.ID}${service.Port ? ` · port ${service.Port}` : ""}</div></div>
      <div><${Tags} tags=${service.Tags} /></div></a></li>`,
  )}</ul>`;
}

export function Node({ dc, name, tab = "health-checks" }) {
  const result = useLive(url`/v1/internal/ui/node/${name}?dc=${dc}`);
  const node = result.data;
  const tabs = TABS.map(([part, text]) => [part, address(dc, "nodes", name, part), text]);
  const parts = {
    "service-instances": () => html`<${Services} dc=${dc} node=${node} />`,
    "lock-sessions": () => html`<${Sessions} dc=${dc} node=${name} />`,
    "round-trip-time": () => html`<${RoundTrips} dc=${dc} node=${name} />`,
    metadata: () =>
      Object.keys(node.Meta || {}).length
        ? html`<${Facts} facts=${Object.entries(node.Meta).sort()} />`
        : html`<${Empty} title="No metadata">The configuration of the node's agent sets it: <code>node_meta</code>.<//>`,
  };
  return html`<${Heading} title=${name} note=${node?.Address} trail=${[["Nodes", address(dc, "nodes")]]} />
    <${Loaded} of=${result} what="The node">${() =>
      node
        ? html`<${Tabs} tabs=${tabs} at=${tab} />${(parts[tab] || (() => html`<${Checks} checks=${node.Checks} />`))()}`
        : html`<${Empty} title="There is no such node">It may have left ${dc}${
            options.accessControl ? ", or you have no permission to read it" : ""
          }. <a
        href=${address(dc, "nodes")}>See all nodes</a><//>`}<//>`;
}
