// All services, those that need attention first, with the reason beside them.
import { html, useMemo } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Filters, List, matches } from "../list.js";
import { useLive } from "../live.js";
import { attention, rank, statusOf } from "../health.js";
import { Heading, Loaded, Nothing, Status, Tags, plural } from "../parts.js";
import { address, useRoute } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("catalog");

const SHOWN = 2; // failing checks in a row of the list

const KINDS = {
  "ingress-gateway": "ingress gateway",
  "terminating-gateway": "terminating gateway",
  "mesh-gateway": "mesh gateway",
  "api-gateway": "API gateway",
};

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
    name: "kind",
    label: "Kind",
    options: [
      ["", "Any kind"],
      ["service", "Services"],
      ["mesh", "In the mesh"],
      ["gateway", "Gateways"],
    ],
  },
  {
    name: "sort",
    label: "Sort by",
    options: [
      ["Status:asc", "Unhealthy first"],
      ["Name:asc", "Name, A to Z"],
      ["Name:desc", "Name, Z to A"],
      ["Count:desc", "Most instances"],
    ],
  },
];

// Where services come from, such as Kubernetes or Nomad, if any come from elsewhere.
function sourceChoice(services) {
  const names = [...new Set(services.flatMap((service) => service.ExternalSources || []))].sort();
  return names.length
    ? [{ name: "source", label: "Source", options: [["", "Any source"], ...names.map((name) => [name, name])] }]
    : [];
}

const inMesh = (service) => service.ConnectedWithProxy || service.ConnectedWithGateway || service.ConnectNative;
const OF_KIND = { service: (service) => !service.Kind, mesh: inMesh, gateway: (service) => Boolean(service.Kind) };
const byName = (a, b) => a.Name.localeCompare(b.Name);
const ORDERS = {
  "Status:asc": (a, b) => rank(statusOf(a)) - rank(statusOf(b)) || byName(a, b),
  "Name:asc": byName,
  "Name:desc": (a, b) => byName(b, a),
  "Count:desc": (a, b) => b.InstanceCount - a.InstanceCount || byName(a, b),
};

// Failing checks by service. A node's check fails for each service of the node.
function reasons(checks) {
  const checksBy = { service: new Map(), node: new Map() };
  for (const check of checks || []) {
    const [map, name] = check.ServiceName ? [checksBy.service, check.ServiceName] : [checksBy.node, check.Node];
    if (!map.has(name)) map.set(name, []);
    map.get(name).push(check);
  }
  return (service) =>
    [
      ...(checksBy.service.get(service.Name) || []),
      ...(service.Nodes || []).flatMap((node) => checksBy.node.get(node) || []),
    ].sort((a, b) => rank(a.Status) - rank(b.Status));
}

function Row({ dc, service, failing }) {
  const kind = KINDS[service.Kind] || (inMesh(service) ? "in the mesh" : "");
  return html`<li><a class="row service" href=${address(dc, "services", service.Name, "instances")}>
    <${Status} status=${statusOf(service)} />
    <div class="name"><strong>${service.Name}</strong>
      <div class="soft">${plural(service.InstanceCount, "instance")}${kind && ` · ${kind}`}</div></div>
    <div>${failing.slice(0, SHOWN).map(
      (check) => html`<div class="reason" key=${`${check.Node} ${check.CheckID}`}>
        <span class="soft">${check.Node} · <strong>${check.Name || check.CheckID}</strong></span>
        <div class=${`output short ${check.Status}`}>${check.Output || "no output"}</div></div>`,
    )}
      ${
        failing.length > SHOWN &&
        html`<span class="soft">and ${plural(failing.length - SHOWN, "more failing check")}</span>`
      }
      ${!failing.length && html`<${Tags} tags=${service.Tags} />`}</div></a></li>`;
}

export function Services({ dc }) {
  const { query } = useRoute();
  const services = useLive(url`/v1/internal/ui/services?dc=${dc}`);
  const checks = useLive(url`/v1/health/state/any?dc=${dc}&filter=${'Status != "passing"'}`);
  const why = useMemo(() => reasons(checks.data), [checks.data]);
  const all = useMemo(
    () => (services.data || []).filter((service) => service.Kind !== "connect-proxy"),
    [services.data],
  );
  const matching = all
    .filter((service) => !query.status || statusOf(service) === query.status)
    .filter(OF_KIND[query.kind] || (() => true))
    .filter((service) => !query.source || service.ExternalSources?.includes(query.source))
    .filter((service) => matches(query.filter, service.Name, service.Tags, service.Nodes))
    .sort(ORDERS[query.sort] || ORDERS["Status:asc"]);
  const bad = all.filter((service) => statusOf(service) !== "passing").length;
  return html`<${Heading} title="Services" note=${all.length ? attention(bad, all.length) : ""} />
    <${Filters} placeholder="Name, tag or node" choices=${[...CHOICES, ...sourceChoice(all)]} />
    <${Loaded} of=${services} what="Services">${() => {
      if (!all.length)
        return html`<${Nothing} result=${services}
        title="No services yet">Register one with <code>consul services register</code> or the API.<//>`;
      if (!matching.length) return html`<${Nothing} title="No service matches">Change the search or the filters.<//>`;
      return html`<${List} items=${matching} row=${(
        service,
      ) => html`<${Row} key=${service.Name} dc=${dc} service=${service}
        failing=${why(service)} />`} />`;
    }}<//>`;
}
