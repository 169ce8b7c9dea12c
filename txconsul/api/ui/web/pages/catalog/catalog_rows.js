// What the lists of services, instances and nodes have in common.
import { html, useContext, useMemo } from "../../vendor/preact-htm.js";
import { ROWS_MAX, Since, Status, rank, shortened, statusOfCheck, useFailing } from "../../health.js";
import { addressOf, agentState, isGossipCheck, isProxy, maintenanceOf, ports } from "../../instances.js";
import { Filters, List, byText, select } from "../../list.js";
import { IsLastKnown, Nothing, Tags, plural } from "../../parts.js";
import { serviceAddress, useRoute } from "../../router.js";
import { NotRun, useNotRun } from "./checks_not_run.js";
import { Flapping, useFlapping } from "./check_changes.js";

const SHOWN = 2; // failing checks in a row

// has(item, status): whether an item has a status, or is "empty": without checks.
export const statusChoice = (has) => ({
  name: "status",
  label: "Status",
  options: [
    ["", "Any status"],
    ["critical,warning", "Needs attention"],
    ["critical", "Critical"],
    ["warning", "Warning"],
    ["maintenance", "Maintenance"],
    ["passing", "Passing"],
    ["empty", "No checks"],
  ],
  test: has,
});

// A choice among the values that the items have. It is left out if there is nothing to choose, and nothing is chosen.
export function valueChoices(name, label, items, valuesOf, query) {
  const values = [...new Set(items.flatMap(valuesOf))].sort(byText(String));
  if (values.length < 2 && !query[name]) return [];
  const options = [["", `Any ${label.toLowerCase()}`], ...values.map((value) => [value, value])];
  return [{ name, label, options, test: (item, value) => valuesOf(item).includes(value) }];
}

// The filter that a click on a tag sets, in a list whose items have tags.
function tagChoices(items, { search: { Tags: tagsOf } }, query) {
  const choices = tagsOf ? valueChoices("tag", "Tag", items, (item) => tagsOf(item) || [], query) : [];
  return choices.map((choice) => ({ ...choice, isSingle: true }));
}

// name: Consul's word for the name of an item in ?sort.
export const sortChoice = (name, ...more) => ({
  name: "sort",
  label: "Sort by",
  options: [
    ["Status:asc", "Unhealthy first"],
    ["Status:desc", "Healthy first"],
    [`${name}:asc`, "Name, A to Z"],
    [`${name}:desc`, "Name, Z to A"],
    ...more,
  ],
});

export const byStatus = (a, b) => rank(a.status) - rank(b.status);

// Filters, and the rows that they select. list: see select in list.js. what: one item, in words.
// few: up to so many items need no filters.
export function FilteredList({ items, list, placeholder, what, row, few = 0 }) {
  const { query } = useRoute();
  const choices = [...tagChoices(items, list, query), ...(list.choices || [])];
  const selected = select(items, query, { ...list, choices });
  const hasFilters = items.length > few || Object.keys(query).length > 0;
  return html`${hasFilters && html`<${Filters} placeholder=${placeholder} ...${list} choices=${choices} count=${selected.length} />`}
    ${
      selected.length
        ? html`<div class="catalog"><${List} items=${selected} row=${row} /></div>`
        : html`<${Nothing} title=${`No ${what} matches`}>Change the search or the filters.<//>`
    }`;
}

// since: a row of useFailing.
export const Row = ({ to, health, title, mark, detail, since, isFlapping, isNotRun, children }) =>
  html`<li><a class="row service" href=${to}>
    <div>${health}${isFlapping && html`<${Flapping} />`}${isNotRun && html`<${NotRun} />`}</div>
    <div class="name"><strong>${title}</strong>${mark && html` <span class="tag">${mark}</span>`}
      <div class="soft">${detail}</div></div>
    <div class="why">${children}</div><div class="when"><${Since} of=${since} /></div></a></li>`;

export const Reason = ({ status, where, name, text }) =>
  html`<div class="reason"><span class="soft">${where && `${where} · `}<strong>${name}</strong></span>
    ${text && html`<div class=${`output short ${status}`}>${shortened(text)}</div>`}</div>`;

// The checks that explain a status, the worst first. Maintenance and a failed node explain all others.
export function causesOf(checks) {
  const only = maintenanceOf(checks) || (agentState(checks) === "failed" && checks.find(isGossipCheck));
  if (only) return [only];
  return checks.filter((check) => check.Status !== "passing").sort((a, b) => rank(a.Status) - rank(b.Status));
}

function CheckReason({ check, where, noOutput }) {
  if (statusOfCheck(check) === "maintenance") {
    const name = check.ServiceID ? "In maintenance" : "Node in maintenance";
    return html`<${Reason} status="maintenance" where=${check.ServiceID && where} name=${name} text=${check.Notes} />`;
  }
  if (isGossipCheck(check) && check.Status === "critical")
    return html`<${Reason} status="critical" name="The node's agent does not respond" text=${check.Output} />`;
  return html`<${Reason} status=${check.Status} where=${where} name=${check.Name || check.CheckID}
    text=${check.Output || noOutput} />`;
}

// whereOf: gives the words before the name of a check.
export const Reasons = ({ checks, whereOf, noOutput = "no output" }) =>
  html`${checks
    .slice(0, SHOWN)
    .map((check) => html`<${CheckReason} check=${check} where=${whereOf(check)} noOutput=${noOutput} />`)}
    ${checks.length > SHOWN && html`<div class="soft">and ${plural(checks.length - SHOWN, "more failing check")}</div>`}`;

// A function that gives the time of a failing check, for Since. only: {service, node}. dc is null for a peer.
export function useCheckTimes(dc, only) {
  const { data } = useFailing(dc, { ...only, limit: ROWS_MAX, polls: false });
  return useMemo(() => {
    const key = (check) => JSON.stringify([check.Node, check.CheckID]);
    const times = new Map((data?.Checks || []).map((check) => [key(check), check]));
    const unknown = data === null && {}; // the servers cannot tell
    return (check) => check && check.Status !== "passing" && (times.get(key(check)) || unknown);
  }, [data]);
}

// ---- instances ----

const INSTANCE_SEARCH = {
  Name: ({ Service }) => Service.Service,
  ID: ({ Service }) => Service.ID,
  Node: ({ Node }) => Node.Node,
  Tags: ({ Service }) => Service.Tags,
  Address: addressOf,
  Port: ({ Service }) => [String(Service.Port || ""), ports(Service)],
  "Service.Meta": ({ Service }) => Object.entries(Service.Meta || {}).flat(),
  "Node.Meta": ({ Node }) => Object.entries(Node.Meta || {}).flat(),
};
const INSTANCE_ORDERS = { Status: byStatus, Name: byText(({ Service, Node }) => `${Service.ID} ${Node.Node}`) };
const INSTANCE_STATUS = statusChoice(({ status, checks }, value) =>
  value === "empty" ? !checks.some((check) => check.ServiceID) : status === value,
);
const sourcesOf = ({ Service }) => [Service.Meta?.["external-source"] || "consul"];
const ownerOf = (check) => (check.ofSidecar ? "Sidecar" : check.ServiceID ? "" : "Node");

function InstanceRow({ dc, peer, instance, timeOf, flapping, notRun, onNode }) {
  const { Node: node, Service: service, checks, status, sidecars } = instance;
  const causes = causesOf(checks);
  const passing = `${plural(checks.length, "check")} ${useContext(IsLastKnown) ? "passed" : "passing"}`;
  const place = service.Ports ? `${service.Address || node.Address} · ${ports(service)}` : addressOf(instance);
  const other = onNode ? service.ID !== service.Service && service.ID : node.Node;
  const noOutput = peer ? `${peer} shares the state of its services, not the output of their checks` : undefined;
  return html`<${Row} to=${serviceAddress(peer, dc, service.Service, "instances", node.Node, service.ID, "health-checks")}
    health=${html`<${Status} status=${status} />`} title=${onNode ? service.Service : service.ID}
    mark=${isProxy(service) ? "proxy" : sidecars.length > 0 && "with sidecar"}
    detail=${other ? `${other} · ${place}` : place} since=${timeOf(causes[0])} isFlapping=${checks.some(flapping.check)}
    isNotRun=${checks.some(notRun)}>
    <${Reasons} checks=${causes} whereOf=${ownerOf} noOutput=${noOutput} />
    ${
      !causes.length &&
      html`<span class="soft">${checks.length ? passing : "no checks"}</span>
      ${" "}<${Tags} tags=${service.Tags} />`
    }<//>`;
}

// The instances of a service, or those on a node. timeOf: see useCheckTimes.
export function InstanceList({ instances, ...rest }) {
  const flapping = useFlapping(!rest.peer && rest.dc);
  const external = instances.find(({ checks }) => checks.length > 0 && !checks.some(isGossipCheck));
  const only = rest.onNode ? { node: external?.Node.Node } : { service: external?.Service.Service };
  const notRun = useNotRun(!rest.peer && external && rest.dc, only);
  const { query } = useRoute();
  const choices = [
    INSTANCE_STATUS,
    ...valueChoices("source", "Source", instances, sourcesOf, query),
    sortChoice("Name"),
  ];
  return html`<${FilteredList} items=${instances} what="instance"
    placeholder=${rest.onNode ? "Service, address, tag or metadata" : "Instance, node, address, tag or metadata"}
    list=${{ choices, search: INSTANCE_SEARCH, orders: INSTANCE_ORDERS }}
    row=${(instance) => html`<${InstanceRow} key=${`${instance.Node.Node} ${instance.Service.ID}`}
      instance=${instance} flapping=${flapping} notRun=${notRun} ...${rest} />`} />`;
}
