// One instance of a service.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { useLive } from "../live.js";
import { Checks, ports, worst } from "../health.js";
import { Empty, Facts, Heading, Loaded, Pairs, Status, Tags } from "../parts.js";
import { address, serviceAddress } from "../router.js";
import { loadStyles } from "../styles.js";

await loadStyles("catalog");

const addresses = (tagged) =>
  Object.fromEntries(
    Object.entries(tagged || {}).map(([name, target]) => [
      name,
      target.Port ? `${target.Address}:${target.Port}` : target.Address,
    ]),
  );

const Exposed = ({ paths }) =>
  paths?.length
    ? html`<section><h2>Exposed paths</h2>
  <${Facts}
    facts=${paths.map((path) => [
      path.Path,
      `port ${path.ListenerPort}, to port ${path.LocalPathPort} (${path.Protocol || "http"})`,
    ])} /></section>`
    : null;

const Upstreams = ({ proxy }) =>
  proxy?.Upstreams?.length
    ? html`<section><h2>Upstreams</h2>
  <${Facts} facts=${proxy.Upstreams.map((upstream) => [
    upstream.DestinationName,
    `${upstream.LocalBindAddress || "127.0.0.1"}:${upstream.LocalBindPort}`,
  ])} /></section>`
    : null;

export function Instance({ dc, peer, name, node, id }) {
  const filter = `Node.Node == ${JSON.stringify(node)} and Service.ID == ${JSON.stringify(id)}`;
  const instances = useLive(url`/v1/health/service/${name}?dc=${dc}&filter=${filter}` + (peer && url`&peer=${peer}`));
  const trail = [
    peer ? [peer, address(dc, "peers", peer)] : ["Services", address(dc, "services")],
    [name, serviceAddress(peer, dc, name, "instances")],
  ];
  return html`<${Heading} title=${id} trail=${trail} />
    <${Loaded} of=${instances} what="The instance">${(entries) => {
      const instance = entries?.[0];
      if (!instance)
        return html`<${Empty} title="This instance is gone">It is not registered any more. <a
        href=${trail[1][1]}>See the other instances</a><//>`;
      const { Node, Service: service, Checks: checks } = instance;
      return html`<${Facts} facts=${[
        ["Status", html`<${Status} status=${worst(checks)} />`],
        ["Node", peer ? Node.Node : html`<a href=${address(dc, "nodes", Node.Node)}>${Node.Node}</a>`],
        ["Address", `${service.Address || Node.Address}${service.Port ? `:${service.Port}` : ""}`],
        ["Ports", ports(service)],
        ["Kind", service.Kind],
        ["Proxy of", service.Proxy?.DestinationServiceName],
        ["Tags", service.Tags?.length ? html`<${Tags} tags=${service.Tags} />` : ""],
      ]} />
        <section><h2>Checks</h2><${Checks} checks=${checks} /></section>
        <${Upstreams} proxy=${service.Proxy} />
        <${Exposed} paths=${service.Proxy?.Expose?.Paths} />
        <${Pairs} title="Tagged addresses" pairs=${addresses(service.TaggedAddresses)} />
        <${Pairs} title="Metadata" pairs=${service.Meta} />`;
    }}<//>`;
}
