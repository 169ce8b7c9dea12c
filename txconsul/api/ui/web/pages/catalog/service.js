// One service: its instances, with the output of failing checks beside them, and its place in the mesh.
import { html } from "../../vendor/preact-htm.js";
import { attention } from "../../health.js";
import { isProxy, useInstances } from "../../instances.js";
import { dashboardOf, options } from "../../options.js";
import { Heading, Loaded, Nothing, Tabs, Tags, plural } from "../../parts.js";
import { address, serviceAddress } from "../../router.js";
import { AgentChanges, servesPage, useAgentChanges } from "./agent_changes.js";
import { InstanceList, useCheckTimes } from "./catalog_rows.js";
import { flappingNote, useFlapping } from "./check_changes.js";
import { Graphs } from "../mesh/metrics.js";
import { IntentionList } from "../mesh/intentions.js";
import { Linked } from "./linked.js";
import { Routing } from "../mesh/routing.js";
import { Topology } from "../mesh/topology.js";

function Instances({ dc, peer, name, instances }) {
  const timeOf = useCheckTimes(peer ? null : dc, { service: name });
  const local = peer ? [] : (instances.data || []).filter(({ Node }) => servesPage(dc, Node.Node));
  const changes = useAgentChanges(
    dc,
    local[0]?.Node.Node,
    local.map(({ Service }) => Service),
    local.flatMap(({ checks }) => checks),
  );
  return html`<${AgentChanges} changes=${changes} /><${Loaded} of=${instances} what="Instances">${(all) =>
    all.length
      ? html`<${InstanceList} dc=${dc} peer=${peer} instances=${all} timeOf=${timeOf} />`
      : html`<${Nothing} result=${instances} title="No instances">${name} is not registered in ${dc}.<//>`}<//>`;
}

const AllTags = ({ dc, peer, name, instances }) =>
  html`<${Loaded} of=${instances} what="Tags">${(all) => {
    const tags = [...new Set(all.flatMap((instance) => instance.Service.Tags || []))].sort();
    return tags.length
      ? html`<div class="card"><${Tags} tags=${tags} list=${serviceAddress(peer, dc, name, "instances")} /></div>`
      : html`<${Nothing} result=${instances} title="No tags">No instance has a tag.<//>`;
  }}<//>`;

const isOwn = ({ peer }) => !peer;
const leadsToServices = ({ peer, kind }) => !peer && kind.endsWith("-gateway") && kind !== "mesh-gateway";

// [name in the address, text, whether a service has it, content]. Both get {dc, peer, name, kind, instances, parts}.
const TABS = [
  ["instances", "Instances", () => true, (page) => html`<${Instances} ...${page} />`],
  ["services", "Linked services", leadsToServices, (page) => html`<${Linked} ...${page} gateway=${page.name} />`],
  ["topology", "Topology", isOwn, (page) => html`<${Topology} ...${page} />`],
  [
    "metrics",
    "Metrics",
    ({ peer }) => !peer && options.metrics === "prometheus",
    ({ dc, name }) => html`<${Graphs} dc=${dc} service=${name} />`,
  ],
  ["intentions", "Intentions", isOwn, ({ dc, name }) => html`<${IntentionList} dc=${dc} service=${name} />`],
  ["routing", "Routing", ({ peer, kind }) => !peer && !kind, (page) => html`<${Routing} ...${page} />`],
  ["tags", "Tags", () => true, (page) => html`<${AllTags} ...${page} />`],
];

const trailOf = (dc, peer) =>
  peer
    ? [
        ["Peers", address(dc, "peers")],
        [peer, address(dc, "peers", peer)],
      ]
    : [["Services", address(dc, "services")]];

export function Service({ dc, peer, name, tab, parts }) {
  const instances = useInstances(dc, peer, name);
  const all = instances.data || [];
  const own = all.find(({ Service: service }) => !isProxy(service) || service.Service === name);
  const page = { dc, peer, name, kind: own?.Service.Kind || "", instances, parts };
  const wanted = tab === "upstreams" ? "services" : tab; // Consul's name of this tab for an ingress gateway
  const [at, , , content] = TABS.find(([part, , has]) => part === wanted && (!own || has(page))) || TABS[0];
  const tabs = TABS.filter(([, , has]) => has(page)).map(([part, text]) => [
    part,
    serviceAddress(peer, dc, name, part),
    text,
  ]);
  const flapping = useFlapping(!peer && dc);
  const unsteady = flappingNote(all.filter(({ checks }) => checks.some(flapping.check)).length);
  const statuses = all.map((instance) => instance.status);
  return html`<${Heading} title=${name} trail=${trailOf(dc, peer)}
      note=${all.length ? attention(statuses, plural(all.length, "instance"), instances) + unsteady : ""}>
      ${
        options.dashboard &&
        html`<a class="button" href=${dashboardOf(name, dc)} target="_blank" rel="noreferrer">Open dashboard</a>`
      }<//>
    <${Tabs} at=${at} tabs=${tabs} />${content(page)}`;
}
