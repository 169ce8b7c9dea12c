// One service: its instances, with the output of failing checks beside them.
import { html } from "../vendor/preact-htm.js";
import { url } from "../api.js";
import { Filters, List, matches } from "../list.js";
import { useLive } from "../live.js";
import { dashboardOf, options } from "../options.js";
import { attention, ports, rank, worst } from "../health.js";
import { Heading, Loaded, Nothing, Status, Tabs, Tags, plural } from "../parts.js";
import { address, serviceAddress, useRoute } from "../router.js";
import { loadStyles } from "../styles.js";
import { Graphs } from "./graphs.js";
import { IntentionList } from "./intentions.js";
import { Linked } from "./linked.js";
import { Routing } from "./routing.js";
import { Topology } from "./topology.js";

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
];

const byHealth = (a, b) => rank(worst(a.Checks)) - rank(worst(b.Checks)) || a.Node.Node.localeCompare(b.Node.Node);
const port = (service) => (service.Ports ? ` · ${ports(service)}` : service.Port ? `:${service.Port}` : "");

function Row({ dc, peer, name, entry: { Node: node, Service: service, Checks: checks } }) {
  const failing = checks.filter((check) => check.Status !== "passing").sort((a, b) => rank(a.Status) - rank(b.Status));
  const noOutput = peer ? `${peer} shares the state of its services, not the output of their checks` : "no output";
  return html`<li><a class="row service" href=${serviceAddress(
    peer,
    dc,
    name,
    "instances",
    node.Node,
    service.ID,
    "health-checks",
  )}>
    <${Status} status=${worst(checks)} />
    <div class="name"><strong>${service.ID}</strong>
      <div class="soft">${node.Node} · ${service.Address || node.Address}${port(service)}</div></div>
    <div>${failing.map(
      (check) => html`<div class="reason" key=${check.CheckID}>
      <strong>${check.Name || check.CheckID}</strong>
        <pre class=${`output ${check.Status}`}>${(check.Output || noOutput).trim()}</pre></div>`,
    )}
      ${!failing.length && html`<span class="soft">${plural(checks.length, "check")} passing</span> `}<${Tags}
        tags=${service.Tags} /></div></a></li>`;
}

function Instances({ dc, peer, name, instances }) {
  const { query } = useRoute();
  return html`<${Filters} placeholder="Instance, node, address, tag or metadata" choices=${CHOICES} />
    <${Loaded} of=${instances} what="Instances">${(all) => {
      if (!all?.length)
        return html`<${Nothing} result=${instances}
        title="No instances">${name} is not registered in ${dc}.<//>`;
      const matching = all
        .filter((entry) => !query.status || worst(entry.Checks) === query.status)
        .filter(({ Node: node, Service: service }) =>
          matches(
            query.filter,
            service.ID,
            node.Node,
            service.Address || node.Address,
            String(service.Port),
            ports(service),
            service.Tags,
            Object.entries(service.Meta || {}),
            Object.entries(node.Meta || {}),
          ),
        )
        .sort(byHealth);
      if (!matching.length) return html`<${Nothing} title="No instance matches">Change the search or the status.<//>`;
      return html`<${List} items=${matching} row=${(
        entry,
      ) => html`<${Row} key=${`${entry.Node.Node} ${entry.Service.ID}`}
        dc=${dc} peer=${peer} name=${name} entry=${entry} />`} />`;
    }}<//>`;
}

const TagsPage = ({ instances }) =>
  html`<${Loaded} of=${instances} what="Tags">${(all) => {
    const tags = [...new Set((all || []).flatMap((entry) => entry.Service.Tags || []))].sort();
    return tags.length
      ? html`<${Tags} tags=${tags} />`
      : html`<${Nothing} result=${instances} title="No tags">No instance has a tag.<//>`;
  }}<//>`;

export function Service({ dc, peer, name, tab = "instances" }) {
  const instances = useLive(url`/v1/health/service/${name}?dc=${dc}` + (peer && url`&peer=${peer}`));
  const all = instances.data || [];
  const bad = all.filter((entry) => worst(entry.Checks) !== "passing").length;
  const to = (part) => serviceAddress(peer, dc, name, part);
  const kind = all[0]?.Service.Kind || "";
  const leads = kind.endsWith("-gateway") && kind !== "mesh-gateway";
  return html`<${Heading} title=${name} trail=${
    peer
      ? [
          ["Peers", address(dc, "peers")],
          [peer, address(dc, "peers", peer)],
        ]
      : [["Services", address(dc, "services")]]
  }
      note=${all.length ? attention(bad, plural(all.length, "instance")) : ""}>
      ${
        options.dashboard &&
        html`<a class="button" href=${dashboardOf(name, dc)} target="_blank"
        rel="noreferrer">Open dashboard</a>`
      }<//>
    <${Tabs} at=${tab} tabs=${
      peer
        ? [
            ["instances", to("instances"), "Instances"],
            ["tags", to("tags"), "Tags"],
          ]
        : [
            ["instances", to("instances"), "Instances"],
            ...(leads ? [["services", to("services"), "Linked services"]] : []),
            ["topology", to("topology"), "Topology"],
            ...(options.metrics === "prometheus" ? [["metrics", to("metrics"), "Metrics"]] : []),
            ["intentions", to("intentions"), "Intentions"],
            ["routing", to("routing"), "Routing"],
            ["tags", to("tags"), "Tags"],
          ]
    } />
    ${
      tab === "topology"
        ? html`<${Topology} dc=${dc} name=${name} kind=${kind} />`
        : tab === "services" || tab === "upstreams"
          ? html`<${Linked} dc=${dc} gateway=${name} />`
          : tab === "intentions"
            ? html`<${IntentionList} dc=${dc} service=${name} />`
            : tab === "metrics"
              ? html`<${Graphs} dc=${dc} service=${name} />`
              : tab === "routing"
                ? html`<${Routing} dc=${dc} name=${name} />`
                : tab === "tags"
                  ? html`<${TagsPage} instances=${instances} />`
                  : html`<${Instances} dc=${dc} peer=${peer} name=${name} instances=${instances} />`
    }`;
}
