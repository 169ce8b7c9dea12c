// One instance of a service, with its node and its sidecar.
import { html } from "../../vendor/preact-htm.js";
import { Since, Status } from "../../health.js";
import { addressOf, hostAndPort, isProxy, ports, useInstances } from "../../instances.js";
import { Empty, Facts, Heading, Loaded, Nothing, Pairs, Tabs, Tags } from "../../parts.js";
import { address, nodeAddress, serviceAddress } from "../../router.js";
import { AgentChanges, useAgentChanges } from "./agent_changes.js";
import { Actions, Commands, actionsOfInstance } from "./catalog_actions.js";
import { causesOf, useCheckTimes } from "./catalog_rows.js";
import { Checks, Notices } from "./checks.js";
import { ExposedPaths, Upstreams } from "./instance_proxy.js";

const taggedAddresses = (service) =>
  Object.fromEntries(
    Object.entries(service.TaggedAddresses || {}).map(([name, { Address, Port }]) => [
      name,
      hostAndPort(Address, Port),
    ]),
  );

const Addresses = ({ instance }) =>
  html`<${Facts} facts=${[
    ["Address", addressOf(instance)],
    ["Ports", ports(instance.Service)],
    ...instance.sidecars.map((Service) => [`Sidecar ${Service.ID}`, addressOf({ Node: instance.Node, Service })]),
  ]} />
  <${Pairs} title="Tagged addresses" pairs=${taggedAddresses(instance.Service)} />
  ${instance.sidecars.map(
    (sidecar) => html`<${Pairs} title=${`Tagged addresses of ${sidecar.ID}`} pairs=${taggedAddresses(sidecar)} />`,
  )}
  <${Pairs} title="Addresses of the node" pairs=${instance.Node.TaggedAddresses} />`;

function Metadata({ dc, peer, instance: { Service: service } }) {
  if (!service.Tags?.length && !Object.keys(service.Meta || {}).length)
    return html`<${Empty} title="No tags or metadata">The registration of the instance sets them.<//>`;
  return html`${
    service.Tags?.length > 0 &&
    html`<section><h2>Tags</h2>
    <div class="card"><${Tags} tags=${service.Tags} list=${serviceAddress(peer, dc, service.Service, "instances")} /></div></section>`
  }
    <${Pairs} title="Metadata" pairs=${service.Meta} />`;
}

// [name in the address, text, component, whether it is only for an instance with a proxy]
const TABS = [
  ["health-checks", "Checks", Checks],
  ["upstreams", "Upstreams", Upstreams, true],
  ["exposed-paths", "Exposed paths", ExposedPaths, true],
  ["addresses", "Addresses", Addresses],
  ["metadata", "Tags and metadata", Metadata],
];

function Summary({ dc, peer, instance, timeOf }) {
  const { Node: node, Service: service, sidecars } = instance;
  const to = (name, ...more) => serviceAddress(peer, dc, name, "instances", ...more);
  const destination = isProxy(service) && service.Proxy.DestinationServiceName;
  const facts = [
    ["Status", html`<${Status} status=${instance.status} /> <${Since} of=${timeOf(causesOf(instance.checks)[0])} />`],
    ["Node", html`<a href=${nodeAddress(peer, dc, node.Node)}>${node.Node}</a>`],
    ["Address", addressOf(instance)],
    ["Ports", ports(service)],
    ["Kind", service.Kind],
    ["Proxy of", destination ? html`<a href=${to(destination)}>${destination}</a>` : ""],
    ...sidecars.map(({ Service, ID }) => ["Sidecar", html`<a href=${to(Service, node.Node, ID)}>${ID}</a>`]),
    ["Registered by", service.Meta?.["external-source"]],
  ];
  return html`<${Facts} across facts=${facts} />`;
}

function Details({ dc, peer, name, instance, tab, timeOf }) {
  const { Node: node, Service: service, checks } = instance;
  const proxies = isProxy(service) ? [service] : instance.sidecars;
  const [at, , Content] = TABS.find(([part]) => part === tab) || TABS[0];
  const tabs = TABS.filter(([part, , , needsProxy]) => !needsProxy || proxies.length || part === at).map(
    ([part, text]) => [part, serviceAddress(peer, dc, name, "instances", node.Node, service.ID, part), text],
  );
  return html`<${Notices} node=${node.Node} checks=${checks} />
    <${Summary} dc=${dc} peer=${peer} instance=${instance} timeOf=${timeOf} />
    <${Tabs} at=${at} tabs=${tabs} />
    <${Content} dc=${dc} peer=${peer} instance=${instance} proxies=${proxies} checks=${checks} timeOf=${timeOf} />`;
}

export function Instance({ dc, peer, name, node, id, tab }) {
  const result = useInstances(dc, peer, name, node);
  const timeOf = useCheckTimes(peer ? null : dc, { service: name, node });
  const instance = result.data?.find(({ Service: service }) => service.ID === id);
  const changes = useAgentChanges(
    dc,
    instance && !peer && node,
    instance ? [instance.Service] : [],
    instance?.checks || [],
  );
  const actions = instance && !peer ? actionsOfInstance(dc, instance, result.data, changes) : [];
  const others = serviceAddress(peer, dc, name, "instances");
  const trail = [peer ? [peer, address(dc, "peers", peer)] : ["Services", address(dc, "services")], [name, others]];
  return html`<${Heading} title=${id} note=${`on ${node}`} trail=${trail}><${Actions} dc=${dc} actions=${actions} /><//>
    <${Loaded} of=${result} what="The instance">${() =>
      instance
        ? html`<${AgentChanges} changes=${changes} /><${Details} dc=${dc} peer=${peer} name=${name} instance=${instance} tab=${tab} timeOf=${timeOf} />
          <${Commands} actions=${actions} />`
        : html`<${Nothing} result=${result} title="This instance is gone">It is not registered any more. <a
          href=${others}>See the other instances</a><//>`}<//>`;
}
