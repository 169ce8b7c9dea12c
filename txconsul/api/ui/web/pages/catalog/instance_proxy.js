// What the proxies of an instance do for it: upstreams and exposed paths.
import { html } from "../../vendor/preact-htm.js";
import { hostAndPort } from "../../instances.js";
import { byText } from "../../list.js";
import { Empty } from "../../parts.js";
import { serviceAddress } from "../../router.js";
import { FilteredList } from "./catalog_rows.js";

const LOOPBACK = "127.0.0.1";

const UPSTREAMS = {
  choices: [
    {
      name: "sort",
      label: "Sort by",
      options: [
        ["DestinationName:asc", "Name, A to Z"],
        ["DestinationName:desc", "Name, Z to A"],
      ],
    },
  ],
  search: {
    DestinationName: (upstream) => upstream.DestinationName,
    LocalBindAddress: (upstream) => upstream.LocalBindSocketPath || upstream.LocalBindAddress || LOOPBACK,
    LocalBindPort: (upstream) => String(upstream.LocalBindPort || ""),
  },
  orders: { DestinationName: byText((upstream) => upstream.DestinationName) },
};

function localAddress({ LocalBindSocketPath: socket, LocalBindAddress: host, LocalBindPort: port }) {
  return socket || (port ? hostAndPort(host || LOOPBACK, port) : "no local port");
}

function Upstream({ dc, upstream }) {
  const { DestinationName: name, DestinationPeer: peer, Datacenter: datacenter } = upstream;
  const isQuery = upstream.DestinationType === "prepared_query";
  const facts = [
    isQuery ? "prepared query" : "service",
    peer && `of the peer ${peer}`,
    datacenter && `in ${datacenter}`,
    upstream.MeshGateway?.Mode && `mesh gateway: ${upstream.MeshGateway.Mode}`,
  ];
  const content = html`<div><strong>${name}</strong><div class="soft">${facts.filter(Boolean).join(" · ")}</div></div>
    <code>${localAddress(upstream)}</code>`;
  return isQuery
    ? html`<li class="row entry">${content}</li>`
    : html`<li><a class="row entry" href=${serviceAddress(peer, datacenter || dc, name, "instances")}>${content}</a></li>`;
}

export function Upstreams({ dc, proxies }) {
  const upstreams = proxies
    .flatMap(({ Proxy: proxy }) => proxy.Upstreams || [])
    .filter((upstream) => upstream.DestinationName !== "*"); // these are defaults for the others
  const isTransparent = proxies.some(({ Proxy: proxy }) => proxy.Mode === "transparent");
  const more = isTransparent && "The proxy is transparent: it also reaches each service that intentions allow.";
  if (!upstreams.length)
    return html`<${Empty} title="No upstreams are declared">${more || "The registration of a sidecar lists them."}<//>`;
  return html`<${FilteredList} items=${upstreams} list=${UPSTREAMS} what="upstream" placeholder="Name, address or port"
      few=${5} row=${(upstream) => html`<${Upstream} dc=${dc} upstream=${upstream} />`} />
    ${more && html`<p class="soft below">${more}</p>`}`;
}

const ExposedPath = ({ title, detail, listener }) =>
  html`<li class="row entry"><div><strong>${title}</strong><div class="soft">${detail}</div></div>
    <code>${listener}</code></li>`;

export function ExposedPaths({ instance, proxies, checks }) {
  const hostOf = (proxy) => proxy.Address || instance.Node.Address;
  const paths = proxies.flatMap((proxy) =>
    (proxy.Proxy.Expose?.Paths || []).map((path) => ({
      title: path.Path,
      detail: `${path.Protocol || "http"}, to local port ${path.LocalPathPort}`,
      listener: hostAndPort(hostOf(proxy), path.ListenerPort),
    })),
  );
  const ofChecks = checks
    .filter((check) => check.ExposedPort && proxies.length)
    .map((check) => ({
      title: check.Name || check.CheckID,
      detail: `the path of this ${check.Type} check`,
      listener: hostAndPort(hostOf(proxies[0]), check.ExposedPort),
    }));
  const all = [...paths, ...ofChecks];
  if (!all.length)
    return html`<${Empty} title="No exposed paths">With <code>proxy.expose</code>, a sidecar serves paths such as
      ${" "}<code>/metrics</code> to clients outside the mesh.<//>`;
  return html`<ul class="list">${all.map((path) => html`<${ExposedPath} ...${path} />`)}</ul>
    <p class="soft below">Clients reach these paths without mutual TLS, and intentions do not apply.</p>`;
}
