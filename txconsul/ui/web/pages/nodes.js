// All nodes, unhealthy ones first.
import { html, useMemo } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Filters, List, matches } from "../list.js";
import { useLive } from "../live.js";
import { attention, rank, worst } from "../health.js";
import { Heading, Loaded, Nothing, Status, plural } from "../parts.js";
import { address, useRoute } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("catalog");

const CHOICES = [
  {
    name: "status",
    label: "Status",
    options: [
      ["", "Any status"],
      ["critical", "Critical"],
      ["warning", "Warning"],
      ["passing", "Passing"],
    ],
  },
  {
    name: "sort",
    label: "Sort by",
    options: [
      ["Status:asc", "Unhealthy first"],
      ["Node:asc", "Name, A to Z"],
      ["Node:desc", "Name, Z to A"],
    ],
  },
];

const byName = (a, b) => a.Node.localeCompare(b.Node);
const ORDERS = {
  "Status:asc": (a, b) => rank(worst(a.Checks)) - rank(worst(b.Checks)) || byName(a, b),
  "Node:asc": byName,
  "Node:desc": (a, b) => byName(b, a),
};

function Row({ dc, node, leader }) {
  const failing = (node.Checks || [])
    .filter((check) => check.Status !== "passing")
    .sort((a, b) => rank(a.Status) - rank(b.Status));
  return html`<li><a class="row service" href=${address(dc, "nodes", node.Node)}>
    <${Status} status=${worst(node.Checks)} />
    <div class="name"><strong>${node.Node}</strong>${leader && html` <span class="tag">leader</span>`}
      <div class="soft">${node.Address} · ${plural((node.Services || []).length, "service")}</div></div>
    <div>${failing.slice(0, 2).map(
      (check) => html`<div class="reason" key=${check.CheckID}>
        <span class="soft">${check.ServiceName ? `${check.ServiceName} · ` : ""}<strong>${
          check.Name || check.CheckID
        }</strong></span>
        <div class=${`output short ${check.Status}`}>${check.Output || "no output"}</div></div>`,
    )}
      ${failing.length > 2 && html`<span class="soft">and ${plural(failing.length - 2, "more failing check")}</span>`}
      ${
        !failing.length &&
        html`<span class="soft">${node.Meta?.["consul-version"] ? `Consul ${node.Meta["consul-version"]}` : ""}</span>`
      }</div></a></li>`;
}

export function Nodes({ dc }) {
  const { query } = useRoute();
  const nodes = useLive(url`/v1/internal/ui/nodes?dc=${dc}`);
  const leader = String(useLive(url`/v1/status/leader?dc=${dc}`).data || "").replace(/:\d+$/, "");
  const all = nodes.data || [];
  const matching = useMemo(
    () =>
      all
        .filter((node) => !query.status || worst(node.Checks) === query.status)
        .filter((node) => matches(query.filter, node.Node, node.Address, Object.entries(node.Meta || {})))
        .sort(ORDERS[query.sort] || ORDERS["Status:asc"]),
    [nodes.data, query.status, query.filter, query.sort],
  );
  const bad = all.filter((node) => worst(node.Checks) !== "passing").length;
  const isLeader = (node) =>
    node.Address === leader && (node.Services || []).some((service) => service.Service === "consul");
  return html`<${Heading} title="Nodes" note=${all.length ? attention(bad, all.length) : ""} />
    <${Filters} placeholder="Name, address or metadata" choices=${CHOICES} />
    <${Loaded} of=${nodes} what="Nodes">${() => {
      if (!all.length)
        return html`<${Nothing} result=${nodes}
        title="No nodes">An agent that joins the cluster is shown here.<//>`;
      if (!matching.length) return html`<${Nothing} title="No node matches">Change the search or the status.<//>`;
      return html`<${List} items=${matching} row=${(node) => html`<${Row} key=${node.Node} dc=${dc} node=${node}
        leader=${isLeader(node)} />`} />`;
    }}<//>`;
}
